package backup

import (
	"os"
	"strings"
	"testing"

	"filippo.io/age"
)

// asSaved returns files with an ASCII text, as editors save it and as people paste it.
func asSaved(t *testing.T, text string) map[string]string {
	t.Helper()
	windows := strings.ReplaceAll(text, "\n", "\r\n")
	files := map[string]string{
		"Notepad": "\ufeff" + windows, "PowerShell": "\xff\xfe" + strings.Join(strings.Split(windows, ""), "\x00") + "\x00",
		"old Mac": strings.ReplaceAll(text, "\n", "\r"), "pasted": "  " + strings.ReplaceAll(text, "\n", " \n  "),
	}
	for name, content := range files {
		files[name] = t.TempDir() + "/keys"
		if err := os.WriteFile(files[name], []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return files
}

func TestKeysForS3AsPeopleSaveThem(t *testing.T) {
	t.Setenv("AWS_PROFILE", "")
	for name, file := range asSaved(t, "[default]\naws_access_key_id = id\nAWS_SECRET_ACCESS_KEY = se/cret\n") {
		keys, err := s3Credentials(S3Options{CredentialsFile: file})
		if err != nil {
			t.Errorf("%s: %v", name, err)
		} else if v, _ := keys.GetWithContext(nil); v.AccessKeyID != "id" || v.SecretAccessKey != "se/cret" {
			t.Errorf("%s: %+v", name, v)
		}
	}
}

func TestSecretsForS3MayHaveAnyCharacter(t *testing.T) {
	t.Setenv("AWS_PROFILE", "prod")
	for written, want := range map[string]string{
		"a#b": "a#b", "a;b": "a;b", "#a": "#a", `a\`: `a\`, "`a`b": "`a`b", `"a`: `"a`, "a=b:c==": "a=b:c==", "%(a)s": "%(a)s",
		"a # old": "a", "a\t; old": "a", `"a #b"`: "a #b", "'a' # old": "a",
	} {
		keys := keysIn("", "[prod] # ours\naws_secret_access_key = "+written+"\naws_access_key_id: id\n# aws_access_key_id = old\n"+
			"aws_session_token = # none\n[default]\naws_secret_access_key = other\n")
		if keys == nil {
			t.Errorf("%s: no keys", written)
		} else if v, _ := keys.GetWithContext(nil); v.AccessKeyID != "id" || v.SecretAccessKey != want || v.SessionToken != "" {
			t.Errorf("%s: got %s and %s, want the secret %s", written, v.AccessKeyID, v.SecretAccessKey, want)
		}
	}
}

func TestAgeKeysAsPeopleSaveThem(t *testing.T) {
	id, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	for name, file := range asSaved(t, "# created today\n"+id.String()+"\n") {
		if ids, err := ReadIdentities(file); err != nil || len(ids) != 1 || ids[0].(*age.X25519Identity).String() != id.String() {
			t.Errorf("%s: %v", name, err)
		}
	}
	if _, err := ParseRecipients([]string{" " + id.Recipient().String() + " \r"}); err != nil {
		t.Error(err)
	}
	if _, err := ParseRecipients([]string{id.String()}); err == nil || strings.Contains(err.Error(), id.String()[20:]) {
		t.Errorf("the private key as a recipient: %v", err)
	}
}

func TestKeysForS3FollowTheirFile(t *testing.T) {
	t.Setenv("AWS_PROFILE", "")
	file := t.TempDir() + "/keys"
	write := func(text string) {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("[default]\naws_access_key_id = old\naws_secret_access_key = one\n")
	keys, err := s3Credentials(S3Options{CredentialsFile: file})
	if err != nil {
		t.Fatal(err)
	}
	if v, err := keys.GetWithContext(nil); v.AccessKeyID != "old" {
		t.Errorf("at first: %+v, %v", v, err)
	}
	write("hunter2")
	if _, err := keys.GetWithContext(nil); err == nil || !strings.Contains(err.Error(), file) || strings.Contains(err.Error(), "hunter2") {
		t.Errorf("a damaged file: %v", err)
	}
	write("[default]\naws_access_key_id = new\naws_secret_access_key = two\naws_session_token = three\n")
	if v, err := keys.GetWithContext(nil); v.AccessKeyID != "new" || v.SecretAccessKey != "two" || v.SessionToken != "three" {
		t.Errorf("after the change: %+v, %v", v, err)
	}
}

func TestProfileHeadersMayHaveSpacesAndComments(t *testing.T) {
	t.Setenv("AWS_PROFILE", "prod")
	for _, header := range []string{"[ prod ]", "  [prod] # replaces [old]", "[profile prod ] ; see [default]"} {
		keys := keysIn("", header+"\naws_access_key_id = id\naws_secret_access_key = [a] b\n[default]\naws_secret_access_key = other\n")
		if keys == nil {
			t.Errorf("%s: no keys", header)
			continue
		}
		v, err := keys.GetWithContext(nil)
		if err != nil || v.SecretAccessKey != "[a] b" {
			t.Errorf("%s: secret %q, %v", header, v.SecretAccessKey, err)
		}
	}
}
