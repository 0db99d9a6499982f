package node

import (
	"bytes"
	"errors"
	"log/slog"
	"testing"
	"time"
)

// A node's log lines reach a slog.Logger as if they had been written to it directly.
func TestFromSlog(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	noTime := func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.TimeKey {
			return slog.Attr{}
		}
		return a
	}
	to := slog.New(slog.NewTextHandler(&out, &slog.HandlerOptions{ReplaceAttr: noTime})).With("app", "shop")
	log := FromSlog(to).With().Str("node", "a").Logger()
	log.Warn().Err(errors.New(`it "broke"`)).Int64("n", 1<<53+1).Float64("share", 0.5).Strs("names", []string{"b", "c"}).
		Dur("took_ms", time.Second).Bool("again", true).Msg("trouble")
	log.Debug().Msg("unheard")
	log.Error().Msg("")
	log.Log().Msg("no level")
	want := `level=WARN msg=trouble app=shop node=a error="it \"broke\"" n=9007199254740993 share=0.5 names="[b c]" took_ms=1000 again=true
level=ERROR msg="" app=shop node=a
level=INFO msg="no level" app=shop node=a
`
	if out.String() != want {
		t.Errorf("%s\nwant\n%s", out.String(), want)
	}
}
