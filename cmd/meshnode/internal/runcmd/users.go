package runcmd

import (
	"context"
	"crypto/tls"
	"net"
	"strconv"

	"github.com/rs/zerolog"
	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/cmd/meshnode/internal/cli"
	"github.com/meshnode/meshnode/gateway"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport"
)

// UserFlags configure end users. The dev command passes them on.
type UserFlags struct {
	jwt  gateway.JWT
	rate int
}

func (f *UserFlags) Add(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringVar(&f.jwt.Issuer, "jwt-issuer", "", "accept end users' tokens from the OpenID Connect provider at this `URL`; --policy says what they may call")
	flags.StringVar(&f.jwt.Audience, "jwt-audience", "", "the `audience` that users' tokens must have; required with --jwt-issuer")
	flags.StringVar(&f.jwt.KeyFile, "jwt-keys", "", "read the issuer's public keys from this JWKS or PEM `file` instead of fetching them; reloaded on change")
	cli.Flag(cmd, &f.rate, "user-rate", "", "100", "allow each user `n` calls per second on a node, with bursts of twice as many", cli.ParseCount(1, 10_000_000))
}

func (f *UserFlags) Check() error {
	if err := f.jwt.Validate(); err != nil {
		return cli.Usagef("--jwt-issuer, --jwt-audience and --jwt-keys: %w", err)
	}
	return nil
}

// Rate returns --user-rate.
func (f *UserFlags) Rate() int { return f.rate }

// DevArgs returns the arguments of run for a node of dev.
func (f *UserFlags) DevArgs() []string {
	args := []string{"--jwt-dev", "--user-rate", strconv.Itoa(f.rate)}
	if f.jwt.Issuer != "" {
		args = append(args, "--jwt-issuer", f.jwt.Issuer, "--jwt-audience", f.jwt.Audience)
	}
	if f.jwt.KeyFile != "" {
		args = append(args, "--jwt-keys", f.jwt.KeyFile)
	}
	return args
}

// checkUsers validates the flags for users. at is the address of --http.
func (f *httpFlags) checkUsers(at net.Addr) error {
	switch {
	case f.users.jwt.Dev && (!isLoopback(at) || f.public != "" || f.token != ""):
		return cli.Usagef("--jwt-dev lets anybody be any user, so it requires --http on loopback, without --http-public and --http-token")
	case f.public != "" && f.users.jwt.Issuer == "":
		return cli.Usagef("--http-public serves only users, so it requires --jwt-issuer and --jwt-audience")
	}
	return f.users.Check()
}

// servePublic adds the listener of --http-public to s, if there is one. tlsConfig is that of --http.
func (f *httpFlags) servePublic(ctx context.Context, s *httpServer, g *gateway.Gateway, tlsConfig *tls.Config, log zerolog.Logger) error {
	if f.public == "" {
		return nil
	}
	l, err := transport.System().Listen(ctx, f.public)
	if err != nil {
		return cli.Failf(rpc.Unavailable, "cannot serve --http-public at %s: %w", f.public, err)
	}
	scheme := "https"
	if f.cert == "" { // browsers do not trust the mesh's certificate
		scheme = "http"
		tlsConfig = nil
	}
	log.Info().Str("url", scheme+"://"+l.Addr().String()).Msg("serving users")
	s.tasks.Go(func() {
		if err := g.ServePublic(ctx, l, tlsConfig); err != nil {
			log.Error().Err(err).Msg("HTTP server failed")
		}
	})
	return nil
}
