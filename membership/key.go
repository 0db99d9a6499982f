package membership

import (
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"strings"
)

// keySize is the length in bytes of a generated gossip key (AES-256).
const keySize = 32

// GenerateKey returns a new random gossip key of 32 bytes from the operating system's source.
// FormatKey converts it to text.
func GenerateKey() (gossipKey []byte) {
	gossipKey = make([]byte, keySize)
	rand.Read(gossipKey) // never fails
	return gossipKey
}

// FormatKey returns the text that ParseKey reads: standard base64 with padding.
func FormatKey(gossipKey []byte) string { return base64.StdEncoding.EncodeToString(gossipKey) }

// ParseKey reads a gossip key of 16, 24 or 32 bytes (AES-128, -192, -256) from base64. It accepts
// the standard and the URL alphabet, with or without padding, and ignores surrounding white space.
// The error is [ErrKey] and never contains the text.
func ParseKey(text string) (gossipKey []byte, err error) {
	text = strings.TrimSpace(text)
	if text == "" {
		return nil, fmt.Errorf("%w: it is empty", ErrKey)
	}
	enc := base64.RawStdEncoding
	if strings.ContainsAny(text, "-_") {
		enc = base64.RawURLEncoding
	}
	key, err := enc.Strict().DecodeString(strings.TrimRight(text, "="))
	if err != nil {
		return nil, fmt.Errorf("%w: %d characters that are not base64", ErrKey, len(text))
	}
	if n := len(key); n != 16 && n != 24 && n != 32 {
		return nil, fmt.Errorf("%w: it has %d bytes, want 16, 24 or 32", ErrKey, n)
	}
	return key, nil
}
