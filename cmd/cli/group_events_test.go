package cli

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/client"
	"github.com/spf13/cobra"
)

func TestEventsArePrintedAsText(t *testing.T) {
	printed := func(output string, e client.TopicEvent) string {
		var out bytes.Buffer
		cmd := &cobra.Command{}
		cmd.Flags().String("output", output, "")
		cmd.SetOut(&out)
		printTopicEvent(cmd, e)
		return out.String()
	}
	odd := client.TopicEvent{Topic: "a\xff\n", Data: []byte("\x1b[2J"), Position: "7.00"}
	if got := printed("text", odd); !strings.HasPrefix(got, "7.00\t") || !strings.HasSuffix(got, "\t\"a\\xff\\n\"\t\"\\x1b[2J\"\n") {
		t.Errorf("%q", got)
	}
	var fields struct {
		Topic       string
		TopicBase64 []byte `json:"topic_base64"`
		JSON        struct{ Order int }
	}
	if err := json.Unmarshal([]byte(printed("json", odd)), &fields); err != nil || string(fields.TopicBase64) != odd.Topic {
		t.Errorf("%+v, %v", fields, err)
	}
	paid := client.TopicEvent{Topic: "paid", Data: []byte(`{"order":7}`)}
	for data, want := range map[string]string{`{"order":7}`: `{"order":7}`, `{"order"`: `"{\"order\""`, "{\n\"a\":\"\u009b\"}": ""} {
		got := strings.TrimSuffix(printed("text", client.TopicEvent{Data: []byte(data)}), "\n")
		if !strings.HasSuffix(got, want) || strings.ContainsAny(got, "\n\u009b") {
			t.Errorf("%q is printed as %q", data, got)
		}
	}
	if err := json.Unmarshal([]byte(printed("json", paid)), &fields); err != nil || fields.Topic != "paid" || fields.JSON.Order != 7 {
		t.Errorf("%+v, %v", fields, err)
	}
}
