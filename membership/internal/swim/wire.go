package swim

import (
	"bufio"
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"io"
	"slices"

	"github.com/hashicorp/memberlist"

	"github.com/meshnode/meshnode/membership/member"
)

// The memberlist message types that this package reads or writes. The type is a message's first
// byte.
const (
	pingMessage     = 0
	suspectMessage  = 3
	aliveMessage    = 4
	deadMessage     = 5
	pushPullMessage = 6
	compoundMessage = 7
	userMessage     = 8
	encryptMessage  = 10
	crcMessage      = 12
	errorMessage    = 13
)

// memberlist's framing. Packets and outbound streams start with a label header: labelByte, the
// length of the cluster name, and the name.
const (
	labelByte     = 244
	crcHeader     = 5 // the length of type byte and checksum
	encryptFormat = 1 // AES-GCM without padding
	sealedHeader  = 5 // in a stream, the length of type byte and size, both authenticated
)

// delegateVersion is the only delegate protocol version that this node speaks.
const delegateVersion = 1

// codec frames and encrypts messages as memberlist does.
type codec struct {
	label string              // the cluster name
	keys  *memberlist.Keyring // shared with memberlist; nil if gossip is not encrypted
}

// newCodec returns the codec of a cluster. key may be nil. The error is ErrKey.
func newCodec(cluster string, key []byte) (codec, error) {
	if key == nil {
		return codec{label: cluster}, nil
	}
	keys, err := memberlist.NewKeyring([][]byte{key}, key)
	if err != nil {
		return codec{}, fmt.Errorf("%w: it has %d bytes, want 16, 24 or 32", member.ErrKey, len(key))
	}
	return codec{label: cluster, keys: keys}, nil
}

// SetKeys replaces the gossip keys with one or two, the primary first. It may be called before Start.
// Calls must not overlap. The error is ErrKey.
func (l *List) SetKeys(keys [][]byte) error {
	ring := l.codec.keys
	if ring == nil || len(keys) == 0 {
		return fmt.Errorf("%w: encryption cannot be turned on or off at run time", member.ErrKey)
	}
	for _, key := range keys {
		if err := memberlist.ValidateKey(key); err != nil {
			return fmt.Errorf("%w: %w", member.ErrKey, err)
		}
	}
	_ = ring.AddKey(keys[0]) // it is valid
	_ = ring.UseKey(keys[0]) // it was just added
	// Remove before adding the second key. With three keys, RemoveKey would race with the decryption of packets.
	for _, old := range slices.Backward(ring.GetKeys()) {
		if !slices.ContainsFunc(keys, func(key []byte) bool { return bytes.Equal(key, old) }) {
			_ = ring.RemoveKey(old) // it is not the primary
		}
	}
	_ = ring.AddKey(keys[len(keys)-1]) // it is valid
	return nil
}

func (c codec) encrypted() bool { return c.keys != nil }

// The sizes of AES-GCM's nonce and tag, in bytes.
const (
	nonceSize = 12
	tagSize   = 16
)

// cipherOf returns the cipher of a key that a keyring has validated.
func cipherOf(key []byte) cipher.AEAD {
	block, _ := aes.NewCipher(key)
	aead, _ := cipher.NewGCM(block)
	return aead
}

// header returns the label header that starts every packet and every outbound stream.
func (c codec) header() []byte { return append([]byte{labelByte, byte(len(c.label))}, c.label...) }

// seal appends the format byte, a nonce, and the encrypted message with its tag to dst.
func (c codec) seal(dst, message, authenticated []byte) []byte {
	nonce := make([]byte, nonceSize)
	rand.Read(nonce) // never fails
	return cipherOf(c.keys.GetPrimaryKey()).Seal(append(append(dst, encryptFormat), nonce...), nonce, message, authenticated)
}

// open reverses seal. The error is errBadState or ErrGossipKeyMismatch.
func (c codec) open(sealed, authenticated []byte) ([]byte, error) {
	start := 1 + nonceSize
	if len(sealed) < start || sealed[0] != encryptFormat {
		return nil, fmt.Errorf("%w: unknown encryption format", errBadState)
	}
	for _, key := range c.keys.GetKeys() {
		if plain, err := cipherOf(key).Open(nil, sealed[1:start], sealed[start:], authenticated); err == nil {
			return plain, nil
		}
	}
	return nil, fmt.Errorf("%w: the peer's state cannot be decrypted", member.ErrGossipKeyMismatch)
}

// packet returns the UDP packet for a message.
func (c codec) packet(message []byte) []byte {
	if !c.encrypted() {
		return append(c.header(), message...)
	}
	return c.seal(c.header(), message, []byte(c.label))
}

// Authentic reports whether a packet with this cluster's label was encrypted with the gossip key.
// It is always true if there is no key.
func (l *List) Authentic(packet []byte) bool {
	c := l.codec
	if !c.encrypted() {
		return true
	}
	_, err := c.open(packet[min(len(packet), 2+len(c.label)):], []byte(c.label))
	return err == nil
}

// stream returns the bytes that open a stream with a message. Unlike in a packet, an encrypted
// message is preceded by a type byte and its size, which are authenticated along with the label.
func (c codec) stream(message []byte) []byte {
	if !c.encrypted() {
		return append(c.header(), message...)
	}
	size := 1 + nonceSize + len(message) + tagSize
	prefix := binary.BigEndian.AppendUint32([]byte{encryptMessage}, uint32(size))
	return c.seal(append(c.header(), prefix...), message, append(prefix, c.label...))
}

// readMessage starts to read a message from a stream whose label header, if any, has been consumed.
// It returns the message type and a reader for the decrypted body.
func (c codec) readMessage(r io.Reader) (kind byte, body *bufio.Reader, err error) {
	in := bufio.NewReader(r)
	if kind, err = in.ReadByte(); err != nil {
		return 0, nil, err
	}
	if (kind == encryptMessage) != c.encrypted() {
		return 0, nil, fmt.Errorf("%w: only one side encrypts", member.ErrGossipKeyMismatch)
	}
	if !c.encrypted() {
		return kind, in, nil
	}
	prefix := [sealedHeader]byte{encryptMessage}
	if _, err := io.ReadFull(in, prefix[1:]); err != nil {
		return 0, nil, err
	}
	size := binary.BigEndian.Uint32(prefix[1:])
	if size > maxPushPullSize || int(size) <= 1+nonceSize+tagSize {
		return 0, nil, fmt.Errorf("%w: encrypted message of %d bytes", errBadState, size)
	}
	// Allocate only for bytes that arrive, regardless of the announced size.
	var sealed bytes.Buffer
	if _, err := io.CopyN(&sealed, in, int64(size)); err != nil {
		return 0, nil, err
	}
	plain, err := c.open(sealed.Bytes(), append(prefix[:], c.label...))
	if err != nil {
		return 0, nil, err
	}
	in.Reset(bytes.NewReader(plain[1:]))
	return plain[0], in, nil
}
