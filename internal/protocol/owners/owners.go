// Package owners has the callers that own sessions and idempotency keys, but are no access in the catalogue.
// No access can have their names, which contain a space. Logs and snapshots depend on the names, so they must never change.
package owners

import "github.com/diarchy/diarchy/framework/service"

// AdminTokenFile is the setting whose tokens may write.
const AdminTokenFile = "client.token_file"

// Program is the owner for programs that embed a node, so that clients with a token can neither use their sessions
// nor crowd them out. No access can have this name.
var Program = service.OwnerOf("embedding program")

// OfFile returns the owner for all tokens in the file of a setting.
func OfFile(setting string) service.Owner { return service.OwnerOf("file " + setting) }

// Describe names an owner that can send commands, for a message. It returns "" for any other, such as an access that was removed.
func Describe(owner service.Owner, access []service.Grant) string {
	switch owner {
	case Program:
		return "the embedding program"
	case OfFile(AdminTokenFile):
		return "the token in " + AdminTokenFile
	}
	for i := range access {
		if service.OwnerOf(access[i].OwnerName()) == owner {
			return "access " + access[i].Name
		}
	}
	return ""
}
