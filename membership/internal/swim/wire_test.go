package swim

import (
	"bytes"
	"errors"
	"io"
	"testing"

	"github.com/meshnode/meshnode/membership/member"
)

func TestStreamEncryption(t *testing.T) {
	for _, size := range []int{16, 24, 32} {
		key := bytes.Repeat([]byte{7}, size)
		sealed := mustCodec(t, "c", key).stream([]byte("message"))[len("c")+2:]
		open := func(key []byte, cluster string, b []byte) ([]byte, error) {
			kind, body, err := mustCodec(t, cluster, key).readMessage(bytes.NewReader(b))
			if err != nil {
				return nil, err
			}
			rest, err := io.ReadAll(body)
			return append([]byte{kind}, rest...), err
		}
		if plain, err := open(key, "c", sealed); err != nil || string(plain) != "message" {
			t.Errorf("got %q, %v", plain, err)
		}
		if _, err := open(key, "d", sealed); !errors.Is(err, member.ErrGossipKeyMismatch) {
			t.Errorf("other cluster: %v", err)
		}
		if _, err := open(bytes.Repeat([]byte{8}, size), "c", sealed); !errors.Is(err, member.ErrGossipKeyMismatch) {
			t.Errorf("other key: %v", err)
		}
		for i := 1; i < len(sealed); i++ {
			if _, err := open(key, "c", sealed[:i]); err == nil {
				t.Fatalf("%d of %d bytes can be opened", i, len(sealed))
			}
			corrupt := bytes.Clone(sealed)
			corrupt[i] ^= 0x40
			if _, err := open(key, "c", corrupt); err == nil {
				t.Fatalf("byte %d may be changed", i)
			}
		}
	}
	if _, err := newCodec("c", []byte("short")); !errors.Is(err, member.ErrKey) {
		t.Errorf("short key: %v", err)
	}
}

func mustCodec(t testing.TB, cluster string, key []byte) codec {
	t.Helper()
	c, err := newCodec(cluster, key)
	if err != nil {
		t.Fatal(err)
	}
	return c
}
