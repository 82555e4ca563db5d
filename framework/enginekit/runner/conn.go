package runner

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/enginekit"
	"github.com/diarchy/diarchy/framework/enginekit/protocol"
)

const (
	// patience is how long a dial may take, and a write of chunkBytes.
	patience   = 10 * time.Second
	chunkBytes = 64 << 10
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// listen serves the connections of the other members, until the replica stops.
func (r *replica) listen(plane engine.Plane, serve func(from protocol.ID, c net.Conn) error) error {
	l, err := r.conf.Streams.Listen(plane, r.conf.Group)
	if err != nil {
		return fmt.Errorf("listen for the group's connections: %w", err)
	}
	r.running.Go(func() {
		<-r.Stopping()
		_ = l.Close()
	})
	r.running.Go(func() {
		enginekit.Serve(r.Context(), l, func(c engine.PeerConn) {
			from := r.idOf(c.From())
			if from == protocol.None || c.From() == r.conf.Self {
				return
			}
			if err := serve(from, c); err != nil && !r.HasStopped() {
				r.conf.Logger.Debug("a connection has ended", "from", c.From(), "plane", plane, "err", err)
			}
		})
	})
	return nil
}

// dial calls the function "use" with a connection that is closed when the function returns or the replica stops.
func (r *replica) dial(to protocol.ID, plane engine.Plane, use func(net.Conn) error) error {
	ctx, cancel := context.WithTimeout(r.Context(), patience)
	defer cancel()
	c, err := r.conf.Streams.Dial(ctx, r.nodeOf(to), plane, r.conf.Group)
	if err != nil {
		return err
	}
	defer c.Close()
	defer context.AfterFunc(r.Context(), func() { _ = c.Close() })()
	return use(patientConn{c})
}

// pause returns false if the replica stops.
func (r *replica) pause(d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-r.Stopping():
		return false
	}
}

// patientConn lets a write take as long as it makes progress.
type patientConn struct{ net.Conn }

func (c patientConn) Write(b []byte) (written int, err error) {
	for written < len(b) && err == nil {
		if err := c.SetWriteDeadline(time.Now().Add(patience)); err != nil {
			return written, err
		}
		var n int
		n, err = c.Conn.Write(b[written:min(written+chunkBytes, len(b))])
		written += n
	}
	return written, err
}

// writeFrame writes the length of the data (4 bytes), its checksum (4 bytes), and the data.
func writeFrame(w io.Writer, data []byte) error {
	head := binary.LittleEndian.AppendUint32(make([]byte, 0, 8), uint32(len(data)))
	if _, err := w.Write(binary.LittleEndian.AppendUint32(head, crc32.Checksum(data, castagnoli))); err != nil {
		return err
	}
	_, err := w.Write(data)
	return err
}

// readFrame returns the data in new memory.
func readFrame(r io.Reader, bytesMax int) ([]byte, error) {
	var head [8]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return nil, err
	}
	n := int64(binary.LittleEndian.Uint32(head[:]))
	if n > int64(bytesMax) {
		return nil, fmt.Errorf("a frame of %d bytes is larger than the limit of %d", n, bytesMax)
	}
	data := make([]byte, n)
	if _, err := io.ReadFull(r, data); err != nil {
		return nil, err
	}
	if crc32.Checksum(data, castagnoli) != binary.LittleEndian.Uint32(head[4:]) {
		return nil, errors.New("the checksum of a frame does not match")
	}
	return data, nil
}
