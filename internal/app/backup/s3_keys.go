package backup

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"strings"

	"github.com/minio/minio-go/v7/pkg/credentials"
	"gopkg.in/ini.v1"

	"github.com/diarchy/diarchy/internal/base/files/textfile"
	"github.com/diarchy/diarchy/internal/base/text/display"
)

// KeysError means that the keys for S3 cannot be read. Another attempt may succeed later.
type KeysError struct {
	From string // the file, the environment variables or the role
	Err  error
}

func (e *KeysError) Error() string {
	var secrets display.Secrets
	if errors.As(e.Err, new(*fs.PathError)) {
		secrets.AddFileName(e.From)
	}
	return secrets.Hide(fmt.Sprintf("the keys for S3 in %s: %s", e.From, e.Err))
}

func (e *KeysError) Unwrap() error { return e.Err }

// s3Credentials reads keys from a file or the environment. It asks the metadata service of a
// cloud only with UseRole.
func s3Credentials(o S3Options) (*credentials.Credentials, error) {
	if o.UseRole && o.CredentialsFile != "" {
		return nil, errors.New("the keys for S3 come either from a role or from a credentials file: leave one of the two settings out")
	}
	if o.UseRole {
		return roleKeys(o), nil
	}
	source := &keySource{from: "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY", keys: credentials.NewEnvAWS()}
	if file := cmp.Or(o.CredentialsFile, os.Getenv("AWS_SHARED_CREDENTIALS_FILE")); o.CredentialsFile != "" || os.Getenv("AWS_ACCESS_KEY_ID") == "" && file != "" {
		source = &keySource{from: file, isFile: true}
	}
	if _, err := source.Retrieve(); err != nil {
		return nil, err
	}
	return credentials.New(source), nil
}

// keySource is a credentials.Provider that reads its file for each request, so that keys can change
// even during an upload. The S3 library makes one call at a time.
type keySource struct {
	from   string // see KeysError
	isFile bool
	text   string // of the file, when keys was made
	keys   *credentials.Credentials
}

func (*keySource) IsExpired() bool { return true }

func (s *keySource) Retrieve() (credentials.Value, error) { return s.RetrieveWithCredContext(nil) }

func (s *keySource) RetrieveWithCredContext(cc *credentials.CredContext) (credentials.Value, error) {
	if s.isFile {
		text, err := textfile.Read(s.from, 1<<20)
		if err != nil {
			return credentials.Value{}, &KeysError{s.from, err}
		}
		if s.keys == nil || text != s.text { // the profile may name a program that prints the keys
			s.text, s.keys = text, keysIn(s.from, text)
		}
		if s.keys == nil {
			return credentials.Value{}, &KeysError{s.from, errKeysFormat()}
		}
	}
	v, err := s.keys.GetWithContext(cc)
	var unreadable *fs.PathError
	if err != nil && !errors.As(err, &unreadable) && !errors.Is(err, errProcess) { // the error's text could contain a key
		err = errKeysFormat()
	}
	if err == nil && (v.AccessKeyID == "" || v.SecretAccessKey == "") {
		err = errors.New("not set")
	}
	if err != nil {
		return credentials.Value{}, &KeysError{s.from, err}
	}
	return v, nil
}

// keysIn returns the source of the keys that the text of a credentials file names, or nil.
// The S3 library reads such files only in UTF-8 and with names in small letters, and changes values with # ; ` or \.
func keysIn(path, text string) *credentials.Credentials {
	text = headerForm.ReplaceAllString(text, "[$1]")
	// The parser has no option for backticks, which it takes for quotes. A text has no NULs.
	file, err := ini.LoadSources(ini.LoadOptions{
		InsensitiveKeys: true, SkipUnrecognizableLines: true, IgnoreContinuation: true, IgnoreInlineComment: true, PreserveSurroundedQuote: true,
	}, []byte(strings.ReplaceAll(text, "`", "\x00")))
	if err != nil {
		return nil
	}
	values := file.Section(profileName()).KeysHash()
	if len(values) == 0 {
		values = file.Section("profile " + profileName()).KeysHash() // as in ~/.aws/config
	}
	value := func(key string) string { return strings.ReplaceAll(valueIn(values[key]), "\x00", "`") }
	id, secret, process := value("aws_access_key_id"), value("aws_secret_access_key"), value("credential_process")
	switch {
	case id != "" && secret != "":
		return credentials.NewStaticV4(id, secret, value("aws_session_token"))
	case value("sso_role_name") != "":
		return credentials.NewFileAWSCredentials(path, "")
	case process != "":
		return processKeys(process, fetchKeysTimeout)
	}
	return nil
}

func errKeysFormat() error {
	return fmt.Errorf("expected the format of ~/.aws/credentials, with aws_access_key_id and aws_secret_access_key under [%s]", profileName())
}

func profileName() string { return cmp.Or(os.Getenv("AWS_PROFILE"), "default") }

// headerForm is the line that begins a profile. The parser would keep the spaces around the name, and end it at a comment's ].
var headerForm = regexp.MustCompile(`(?m)^[ \t]*\[[ \t]*(.*?)[ \t]*\].*`)

// valueForm is a value, in quotes or without, and perhaps a comment. A comment needs a space before or after its # or ;.
// The parser's own rule would cut a quoted secret at " #".
var valueForm = regexp.MustCompile(`^(?:[#;]\s.*|"([^"]*)"|'([^']*)'|(.*?))(?:\s+[#;].*)?$`)

func valueIn(rest string) string {
	parts := valueForm.FindStringSubmatch(strings.TrimSpace(rest)) // any line matches
	return parts[1] + parts[2] + parts[3]
}
