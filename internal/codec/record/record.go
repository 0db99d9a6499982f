// Package record decodes the stored records that a node writes back, so that it drops no field of a newer release.
package record

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/meshnode/meshnode/rpc"
)

// ErrNewer is wrapped by the errors about a record of a newer release. Their code is Unavailable.
var ErrNewer = errors.New("a newer release of meshnode has written this record; upgrade this node")

// Newer returns the error for a record that has something unknown.
func Newer(what string) error {
	return fmt.Errorf("%w: %w", rpc.Errorf(rpc.Unavailable, "%v: %s", ErrNewer, what).After(time.Second), ErrNewer)
}

// Decoder returns rpc.Decode for T, except that an unknown field fails with ErrNewer. v then has the known ones.
func Decoder[T any]() func(data []byte, v *T) error {
	strict := rpc.NewCodec[T]("meshnode", "record").Strict()
	return func(data []byte, v *T) error {
		decoded, err := strict.Decode(data)
		if err != nil {
			return cmp.Or(rpc.Decode(data, v), Newer(err.Error()))
		}
		*v = *decoded.(*T)
		return nil
	}
}
