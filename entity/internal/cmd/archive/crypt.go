package archive

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"strings"

	"filippo.io/age"

	"github.com/meshnode/meshnode/entity/internal/storage/backup"
	"github.com/meshnode/meshnode/internal/base/textfile"
)

const ageMagic = "age-encryption.org/"

var (
	errNeedsKey = errors.New("the backup is encrypted; give the file of its private key with --identity")
	errWrongKey = errors.New("wrong key: the backup is not encrypted to any key in --identity")
)

// ParseRecipients parses public keys. Its error quotes none, because one may be a private key.
func ParseRecipients(keys []string) ([]age.Recipient, error) {
	if len(keys) == 0 {
		return nil, nil
	}
	recipients, err := age.ParseRecipients(strings.NewReader(strings.Join(keys, "\n"))) //nolint:staticcheck // It takes post-quantum keys too, but most existing keys are X25519.
	if err != nil {
		return nil, errors.New("want a public key from age-keygen, which starts with age1")
	}
	return recipients, nil
}

// Encrypt passes the output of write to w. Without recipients it is unchanged.
func Encrypt(ctx context.Context, w io.Writer, recipients []age.Recipient, write WriteFunc) error {
	if len(recipients) == 0 {
		return write(ctx, w)
	}
	plain, err := age.Encrypt(w, recipients...)
	if err != nil {
		return err
	}
	if err := write(ctx, plain); err != nil {
		return err
	}
	return plain.Close()
}

func readIdentities(path string) ([]age.Identity, error) {
	if path == "" {
		return nil, nil
	}
	if strings.HasPrefix(path, "AGE-SECRET-KEY-") {
		return nil, errors.New("--identity: want the name of a file, not the key itself")
	}
	text, err := textfile.Read(path)
	if err != nil {
		return nil, fmt.Errorf("--identity: %w", err)
	}
	identities, err := age.ParseIdentities(bytes.NewReader(text))
	if err != nil {
		return nil, fmt.Errorf("--identity: %s is not a private key from age-keygen", path)
	}
	return identities, nil
}

// IsEncrypted reports whether r starts like an encrypted file. It consumes nothing.
func IsEncrypted(r *bufio.Reader) bool {
	start, _ := r.Peek(len(ageMagic)) // a shorter file is not encrypted
	return string(start) == ageMagic
}

func decrypt(r io.Reader, identities []age.Identity) (io.Reader, error) {
	buffered := bufio.NewReader(r)
	if !IsEncrypted(buffered) {
		return buffered, nil
	}
	if len(identities) == 0 {
		return nil, errNeedsKey
	}
	const maxHeader = 1 << 20
	limited := &io.LimitedReader{R: buffered, N: maxHeader}
	plain, err := age.Decrypt(limited, identities...)
	if _, ok := errors.AsType[*age.NoIdentityMatchError](err); ok {
		return nil, errWrongKey
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %.200s", backup.ErrDamaged, err.Error())
	}
	limited.N = math.MaxInt64
	return plaintext{plain}, nil
}

// plaintext reports a failure to decrypt as backup.ErrDamaged.
type plaintext struct{ r io.Reader }

func (p plaintext) Read(b []byte) (int, error) {
	n, err := p.r.Read(b)
	if err != nil && !errors.Is(err, io.EOF) {
		err = fmt.Errorf("%w: %w", backup.ErrDamaged, err)
	}
	return n, err
}
