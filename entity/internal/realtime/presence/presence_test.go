package presence

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshnode/meshnode/rpc"
)

func TestJoinsSendEachEntryOncePerSubscriber(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n = 1000
		all := &Rosters{MaxSize: n * (overhead + 1), Changed: func(string) bool { return false }}
		var joined []*Member
		sent := 0
		for i := range n {
			joined = append(joined, all.Join("k", &rpc.Identity{Connection: strconv.Itoa(i)}, false, false))
			if err := joined[i].Set([]byte{1}); err != nil {
				t.Fatal(err)
			}
			for j, p := range joined {
				if i%100 == 99 && j%2 == 0 || i%500 == 499 { // half of them are slow
					notice, _ := p.Next()
					sent += len(notice.Set)
				}
			}
		}
		if sent != n*n {
			t.Errorf("%d entries were sent; want %d", sent, n*n)
		}
		p := joined[0]
		if err := p.Set([]byte{0x91, 1}); rpc.CodeOf(err) != rpc.ResourceExhausted {
			t.Errorf("a full set has grown: %v", err)
		}
		for updates, want := range map[int]int{100: 1, 2 * n: n} {
			for i := range updates {
				_ = p.Set([]byte{byte(i % 100)})
			}
			notice, due := p.Next()
			start := time.Now()
			if <-due; len(notice.Set) != want || notice.Reset != (want == n) || time.Since(start) != noticeInterval {
				t.Errorf("%d updates: %d entries, reset %v, and a pause of %v", updates, len(notice.Set), notice.Reset, time.Since(start))
			}
		}
		for _, p := range joined {
			p.Close(0)
		}
		time.Sleep(time.Second)
		if synctest.Wait(); len(all.byKey) != 0 || all.Entries.Load() != 0 {
			t.Errorf("%d sets with %d entries are left", len(all.byKey), all.Entries.Load())
		}
	})
}

func TestOneUserCannotFillASet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := &Rosters{MaxSize: 2 * maxUserSize, Changed: func(string) bool { return true }}
		join := func(user string) (*Member, error) {
			p := all.Join("k", &rpc.Identity{Name: user, Role: rpc.RoleUser, Connection: user}, false, false)
			return p, p.Set([]byte{1})
		}
		first, err := join("eve")
		for err == nil {
			_, err = join("eve")
		}
		if _, err := join("bob"); err != nil {
			t.Errorf("another user: %v", err)
		}
		first.Close(0)
		time.Sleep(time.Second)
		if _, err := join("eve"); err != nil {
			t.Errorf("after a close: %v", err)
		}
	})
}
