package ratelog

import (
	"bytes"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"
)

// Lines beyond the burst are dropped, and the next logged line counts them.
func TestLimit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		log := Limit(zerolog.New(&out).Level(zerolog.InfoLevel), 3)
		for range 100 {
			log.Warn().Msg("flood")
			log.Debug().Msg("not written, and not counted")
		}
		time.Sleep(period)
		log.Warn().Msg("later")
		log.Warn().Msg("last")
		want := strings.Repeat("{\"level\":\"warn\",\"message\":\"flood\"}\n", 3) +
			"{\"level\":\"warn\",\"skipped\":97,\"message\":\"later\"}\n{\"level\":\"warn\",\"message\":\"last\"}\n"
		if out.String() != want {
			t.Errorf("%s\nwant\n%s", out.String(), want)
		}
	})
}
