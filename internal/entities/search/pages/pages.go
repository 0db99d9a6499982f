// Package pages filters the pages of a listing or an index by a visit to each entity.
//
// Invariant: neither a page nor its cursor reveals the key or the value of an entity that a visit has refused.
package pages

import (
	"cmp"
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/base64"
	"encoding/binary"
	"strings"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/call/visibility"
	"github.com/meshnode/meshnode/rpc"
)

const (
	// concurrency is the number of entities that a page visits at once.
	concurrency = 32
	// A page ends early, even if it is empty, after both minRefused refusals and minDuration. By the count alone, a cursor
	// would tell exactly how many refused entities a range has.
	minRefused  = 500
	minDuration = time.Second
)

// Source describes the pages of entities of the type E.
type Source[E any] struct {
	// Read returns up to limit entities from a cursor, and whether more may follow.
	Read func(cursor string, limit int) (page []E, more bool, _ error)
	// Key returns an entity's key, by which Filter drops duplicates. Two reads can return the same entity if its
	// indexed value changes between them.
	Key func(*E) string
	// After returns the cursor that follows an entity.
	After func(*E) string
	// Visit reports whether the caller may see an entity. It may add to it, and returns how many bytes.
	Visit func(*E) (visible bool, bytes int, _ error)
	// Pace may delay or refuse that many visits.
	Pace func(visits int) error

	// Scope identifies the search and its caller. A sealed cursor is valid for no other.
	Scope    string
	Limit    int // of the entities in a page
	MaxBytes int // a page ends before the entity that would exceed it, unless that is its first
}

// Filter returns the visible entities from a cursor on, and the next cursor, which is empty at the end.
func Filter[E any](ctx context.Context, sealer *Sealer, s Source[E], cursor string) (page []E, next string, err error) {
	if cursor, err = sealer.open(cursor, s.Scope); err != nil {
		return nil, "", err
	}
	page = []E{}
	inPage := map[string]bool{}
	began := time.Now()
	for refused, bytes := 0, 0; refused < minRefused || time.Since(began) < minDuration; {
		// One more than the page needs, because a cursor must not tell that only refused entities follow.
		batch, more, err := s.Read(cursor, min(s.Limit+1-len(page)+refused, concurrency))
		if err = cmp.Or(err, ctx.Err(), s.Pace(len(batch))); err != nil {
			return nil, "", err
		}
		for i, v := range visitAll(batch, s.Visit) {
			bytes += v.bytes
			switch {
			case v.err != nil:
				return nil, "", v.err
			case !v.visible, inPage[s.Key(&batch[i])]:
				refused++
			case len(page) == s.Limit, len(page) > 0 && bytes > s.MaxBytes:
				return page, s.After(&page[len(page)-1]), nil
			default:
				page = append(page, batch[i])
				inPage[s.Key(&batch[i])] = true
			}
			cursor = s.After(&batch[i])
		}
		if !more {
			return page, "", nil
		}
	}
	return page, sealer.seal(cursor, s.Scope), nil
}

type visited struct {
	visible bool
	bytes   int
	err     error
}

func visitAll[E any](batch []E, visit func(*E) (bool, int, error)) []visited {
	results := make([]visited, len(batch))
	var running sync.WaitGroup
	for i := range batch {
		running.Go(func() {
			v := &results[i]
			v.visible, v.bytes, v.err = visit(&batch[i])
		})
	}
	running.Wait()
	return results
}

// Sealer encrypts the cursors that name a refused entity. Its key lives as long as the process: the pages of one search
// go to the same node, unless the members change.
type Sealer struct{ aead cipher.AEAD }

const (
	sealedPrefix = "mesh-sealed-"
	// sealedBlock is the multiple of bytes to which a cursor is padded, to hide its length.
	sealedBlock = 256
	lengthSize  = 2
)

// NewSealer returns a sealer with a random key.
func NewSealer() *Sealer {
	key := make([]byte, 32)
	rand.Read(key)                                 // never fails
	block, _ := aes.NewCipher(key)                 // The key has a valid size.
	aead, _ := cipher.NewGCMWithRandomNonce(block) // The cipher is AES.
	return &Sealer{aead}
}

func (s *Sealer) seal(cursor, scope string) string {
	plain := append(binary.BigEndian.AppendUint16(nil, uint16(len(cursor))), cursor...)
	plain = append(plain, make([]byte, sealedBlock-len(plain)%sealedBlock)...)
	return sealedPrefix + base64.RawURLEncoding.EncodeToString(s.aead.Seal(nil, nil, plain, []byte(scope)))
}

// open reverses seal. It returns any other cursor unchanged, such as that after a key which begins like a sealed one.
func (s *Sealer) open(cursor, scope string) (string, error) {
	text, isSealed := strings.CutPrefix(cursor, sealedPrefix)
	sealed, err := base64.RawURLEncoding.DecodeString(text)
	if !isSealed || err != nil {
		return cursor, nil //nolint:nilerr // It is a plain cursor.
	}
	plain, err := s.aead.Open(nil, nil, sealed, []byte(scope))
	if err != nil {
		return "", visibility.Errorf(rpc.FailedPrecondition, "the cursor belongs to another search, or the nodes have changed; start again with the first page")
	}
	return string(plain[lengthSize:][:binary.BigEndian.Uint16(plain)]), nil
}
