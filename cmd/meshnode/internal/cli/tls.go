package cli

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/rs/zerolog"
	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/transport"
)

// TLSFlags are the paths of the TLS files. Either all three are set, or none.
type TLSFlags struct{ Cert, Key, CA string }

// paths and tlsFlagNames have the same order.
func (f *TLSFlags) paths() []string { return []string{f.Cert, f.Key, f.CA} }

func tlsFlagNames() []string { return []string{"--tls-cert", "--tls-key", "--tls-ca"} }

// AddTo adds --tls-cert, --tls-key and --tls-ca to cmd.
func (f *TLSFlags) AddTo(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringVar(&f.Cert, "tls-cert", "", "enable TLS with the PEM certificate in `file` (see 'meshnode cert')")
	flags.StringVar(&f.Key, "tls-key", "", "PEM private key `file` for --tls-cert")
	flags.StringVar(&f.CA, "tls-ca", "", "PEM `file` with one or more trusted CA certificates")
}

// Load reads the files. It returns nil if TLS is not configured.
func (f *TLSFlags) Load(log zerolog.Logger) (*transport.TLS, error) {
	var missing []string
	for i, path := range f.paths() {
		if path == "" {
			missing = append(missing, tlsFlagNames()[i])
		}
	}
	switch len(missing) {
	case 1:
		return nil, Usagef("--tls-cert, --tls-key and --tls-ca go together; %s is missing", missing[0])
	case 2:
		return nil, Usagef("--tls-cert, --tls-key and --tls-ca go together; %s and %s are missing", missing[0], missing[1])
	case 3:
		return nil, nil
	}
	t, err := transport.NewTLS(transport.TLSConfig{Load: transport.CredentialFiles(f.Cert, f.Key, f.CA), Logger: log})
	if err != nil {
		return nil, fmt.Errorf("%s: %w", f.flagFor(err), err)
	}
	return t, nil
}

// flagFor returns the flag that names the file in err, or all three flags if err names none.
func (f *TLSFlags) flagFor(err error) string {
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		if i := slices.Index(f.paths(), pathErr.Path); i >= 0 {
			return tlsFlagNames()[i]
		}
	}
	return "--tls-cert, --tls-key and --tls-ca"
}

// dialHint returns advice for the user on a failed connection attempt.
func dialHint(err error) string {
	switch {
	case errors.Is(err, transport.ErrTLSRequired):
		return "the node requires TLS: give --tls-cert, --tls-key and --tls-ca"
	case errors.Is(err, transport.ErrNoTLS):
		return "the node does not use TLS: omit --tls-cert, --tls-key and --tls-ca"
	case errors.Is(err, transport.ErrUnknownCA):
		return "are --tls-ca and --tls-cert from the node's CA?"
	case errors.Is(err, transport.ErrTLS):
		return "see the node's log for details"
	}
	return "is a node running there? set the address with --addr or " + EnvName("addr") + " says where"
}
