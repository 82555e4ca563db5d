package conn

import (
	"reflect"
	"unsafe"

	"github.com/ncruces/go-sqlite3"
)

// StackBytes is the size of a connection's stack. Only the part that is used takes memory.
//
// The driver's SQLite is translated from WebAssembly, and keeps its C stack in the connection's memory. That stack has
// 64 KiB. But SQLite's limits on recursion, such as 1,000 levels of JSON or of a JSON path, are made for a native one.
// A client's text could overflow it, and that would lose the machine on every replica. The deepest recursion that the
// limits allow takes about 130 KiB. A test keeps that margin, because nothing detects an overflow of the new stack.
const StackBytes = 4 << 20

// A module is the part of the driver's instance of SQLite that growStack needs.
type module interface {
	X__stack_pointer() *int32
	Xsqlite3_malloc64(bytes int64) int32
}

// growStack moves the stack of a new connection, which runs nothing at the moment, into memory from SQLite's heap. The
// driver has no setting for that, so it goes through two of its fields. With a driver that lacks them, the stack stays.
func growStack(raw *sqlite3.Conn) error {
	m, isModule := field(raw, "wrp").(module)
	atRest, isPointer := addressOf(raw, "stack").(*int32) // by which the driver notices a call that has not returned
	if !isModule || !isPointer || *atRest != *m.X__stack_pointer() {
		return nil
	}
	bottom := m.Xsqlite3_malloc64(StackBytes)
	if bottom == 0 {
		return sqlite3.NOMEM
	}
	top := (bottom + StackBytes) &^ 15 // it grows downwards, from an aligned address
	*m.X__stack_pointer(), *atRest = top, top
	return nil
}

func field(raw *sqlite3.Conn, name string) any {
	if address := addressOf(raw, name); address != nil {
		return reflect.ValueOf(address).Elem().Interface()
	}
	return nil
}

func addressOf(raw *sqlite3.Conn, name string) any {
	f := reflect.ValueOf(raw).Elem().FieldByName(name)
	if !f.IsValid() {
		return nil
	}
	return reflect.NewAt(f.Type(), unsafe.Pointer(f.UnsafeAddr())).Interface()
}
