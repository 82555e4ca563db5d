package backup

import (
	"bufio"
	"errors"
	"fmt"
	"io"

	"filippo.io/age"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// ErrNoGroup is the error of [ReadOne] for a backup of a cluster without the name of a group.
var ErrNoGroup = errors.New("this is a backup of a cluster: name a group with --group; 'diarchy backup inspect' lists them")

// ReadOne passes the archive of one group to a function. It takes a backup of a cluster, which it checks
// whole, or that of a group, whatever its name is. Either may be encrypted.
func ReadOne(r io.Reader, keys []age.Identity, group string, f func(archive io.Reader) error) error {
	src := &source{r: r}
	decrypted, err := decrypt(src, keys)
	if err != nil {
		return src.explain(err)
	}
	plain := bufio.NewReaderSize(decrypted, headBytes)
	head, _ := plain.Peek(headBytes) // the next read reports the error again
	if _, isGroupBackup := replica.DescribeFile(head); isGroupBackup {
		return f(plain)
	}
	found := false
	_, err = Read(plain, nil, func(g service.GroupInfo, archive io.Reader) error {
		if group == "" {
			return ErrNoGroup
		} else if g.Name != group {
			return nil
		}
		found = true
		return f(archive)
	})
	if err == nil && !found {
		err = fmt.Errorf("the backup has no state of a group %q: see 'diarchy backup inspect'", group)
	}
	return err
}
