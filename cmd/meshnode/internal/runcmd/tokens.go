package runcmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/gateway"
	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/internal/pause"
	"github.com/meshnode/meshnode/rpc"
)

const (
	// minSecret is the shortest secret in a list of tokens or a reloaded file, in bytes. It keeps a
	// truncated file from turning into a token that can be guessed.
	minSecret = 16
	// tokenPoll is the interval at which the token file is read.
	tokenPoll = time.Second
)

// parseTokens parses the value of --http-token: lines of "ROLE NAME SECRET", or a bare secret of at
// least minBare bytes, which has the role call. Errors never quote the text.
func parseTokens(text string, minBare int) ([]gateway.Token, error) {
	if words := strings.Fields(text); len(words) == 1 && words[0][0] != '#' {
		if len(words[0]) < minBare {
			return nil, fmt.Errorf("the token is shorter than %d characters", minBare)
		}
		return []gateway.Token{{Name: "token", Role: rpc.RoleCall, Secret: words[0]}}, nil
	}
	var tokens []gateway.Token
	for i, line := range strings.Split(text, "\n") {
		words := strings.Fields(line)
		if len(words) == 0 || words[0][0] == '#' {
			continue
		}
		role, err := dispatch.ParseRole(words[0])
		switch {
		case len(words) != 3:
			err = errors.New("want ROLE NAME SECRET")
		case len(words[2]) < minSecret:
			err = fmt.Errorf("the secret is shorter than %d characters", minSecret)
		case slices.ContainsFunc(tokens, func(t gateway.Token) bool { return t.Secret == words[2] }):
			err = errors.New("an earlier line has the same secret")
		}
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", i+1, err)
		}
		tokens = append(tokens, gateway.Token{Name: words[1], Role: role, Secret: words[2]})
	}
	if len(tokens) == 0 {
		return nil, errors.New("it is empty")
	}
	return tokens, nil
}

// tokenFile reloads the file of --http-token. It compares contents, not timestamps, so it also
// notices files that are renamed into place or replaced through a symbolic link.
//
// Invariant: apply only gets the tokens of a valid file that was the same in two consecutive polls.
type tokenFile struct {
	path    string
	text    string // initial contents
	apply   func([]gateway.Token)
	reloads *prometheus.CounterVec
	log     zerolog.Logger
}

func newTokenReloads() *prometheus.CounterVec {
	reloads := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "meshnode_http_token_reloads_total",
		Help: "Reloads of the file of --http-token, by result: ok or failed. Alert on any increase of failed: the previous tokens are still in use.",
	}, []string{"result"})
	reloads.WithLabelValues("ok")
	reloads.WithLabelValues("failed")
	return reloads
}

// watch polls the file until ctx is canceled.
func (f *tokenFile) watch(ctx context.Context) {
	type snapshot struct{ text, err string }
	previous, handled := snapshot{text: f.text}, snapshot{text: f.text}
	for pause.For(ctx, tokenPoll) {
		text, err := os.ReadFile(f.path)
		now := snapshot{text: string(text)}
		if err != nil {
			now.err = err.Error()
		}
		if now == previous && now != handled {
			handled = now
			f.reload(now.text, err)
		}
		previous = now
	}
}

func (f *tokenFile) reload(text string, err error) {
	var tokens []gateway.Token
	if err == nil {
		tokens, err = parseTokens(text, minSecret)
	}
	if err != nil {
		f.reloads.WithLabelValues("failed").Inc()
		f.log.Error().Err(err).Str("file", f.path).Msg("token file reload failed; keeping the previous tokens")
		return
	}
	f.apply(tokens)
	f.reloads.WithLabelValues("ok").Inc()
	f.log.Info().Str("file", f.path).Int("tokens", len(tokens)).Msg("token file reloaded")
}
