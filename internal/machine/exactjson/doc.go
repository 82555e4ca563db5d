// Package exactjson writes and reads the JSON of encoding/json, except where that package would change a state.
//
// Strings keep their bytes. A byte that is not part of valid UTF-8 is written as one of the lone surrogates \udc80 to
// \udcff, like Python's surrogateescape. Other JSON readers accept that, and encoding/json reads it as U+FFFD. All other
// output is that of json.Marshal, byte for byte, because replicas of different releases compare their snapshots.
//
// A decoded time.Time keeps its offset, and gets the one location that stands for this offset. encoding/json chooses
// among UTC, the host's zone and a new location, which == and AddDate tell apart.
//
// A type's own MarshalJSON and UnmarshalJSON are trusted, and so is encoding/json for the types of versions.go.
// Read encode.go first, then copy.go, decode.go, stream.go and times.go.
package exactjson
