package promises

import (
	"fmt"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/plugins/fsmpb"
)

// TestReleasedMessages: the plugin protocol and the client protocol must keep every
// method, field and value, with its number, and also with its name, because JSON uses the
// names.
func TestReleasedMessages(t *testing.T) {
	var l messageLines
	for _, f := range []protoreflect.FileDescriptor{fsmpb.File_plugins_fsmpb_fsm_proto, clientpb.File_diarchy_proto} {
		l.messages(f.Messages())
		l.enums(f.Enums())
		for i := range f.Services().Len() {
			s := f.Services().Get(i)
			for i := range s.Methods().Len() {
				m := s.Methods().Get(i)
				l.add("%s(%s) %s", m.FullName(), stream(m.IsStreamingClient(), m.Input()), stream(m.IsStreamingServer(), m.Output()))
			}
		}
	}
	Keep(t, "messages", l)
}

type messageLines []string

func (l *messageLines) add(format string, args ...any) { *l = append(*l, fmt.Sprintf(format, args...)) }

func (l *messageLines) messages(all protoreflect.MessageDescriptors) {
	for i := range all.Len() {
		m := all.Get(i)
		l.messages(m.Messages())
		l.enums(m.Enums())
		for i := range m.Fields().Len() {
			f := m.Fields().Get(i)
			l.add("%s = %d %s %s%s", f.FullName(), f.Number(), f.Cardinality(), f.Kind(), typeOf(f))
		}
	}
}

func (l *messageLines) enums(all protoreflect.EnumDescriptors) {
	for i := range all.Len() {
		e := all.Get(i)
		for i := range e.Values().Len() {
			l.add("%s.%s = %d", e.FullName(), e.Values().Get(i).Name(), e.Values().Get(i).Number())
		}
	}
}

func typeOf(f protoreflect.FieldDescriptor) string {
	switch {
	case f.Message() != nil:
		return " " + string(f.Message().FullName())
	case f.Enum() != nil:
		return " " + string(f.Enum().FullName())
	}
	return ""
}

func stream(many bool, m protoreflect.MessageDescriptor) string {
	if many {
		return "stream " + string(m.FullName())
	}
	return string(m.FullName())
}
