package job_test

import (
	"testing"
	"time"

	"github.com/meshnode/meshnode/rpc"
)

// wantExpiry checks that the entities, which have these schemas, are deleted within seconds after due, and not before.
func (f *fleet) wantExpiry(due time.Time, schemas string) {
	f.t.Helper()
	time.Sleep(time.Until(due) - time.Second)
	f.wantSchemas(schemas)
	time.Sleep(5 * time.Second)
	f.wantSchemas("[]")
}

func (f *fleet) wantExpireOutstanding(want int64) {
	f.t.Helper()
	if got := f.counts().Outstanding.Expire; got != want {
		f.t.Fatalf("expire is outstanding for %d entities; want %d", got, want)
	}
}

func TestJobsDoNotExtendLife(t *testing.T) {
	forBothKinds(t, release{schema: 1, expire: 2 * time.Minute}, func(_ *testing.T, f *fleet, r release) {
		f.populate(10)
		due := time.Now().Add(r.expire)
		time.Sleep(30 * time.Second)
		if !r.memory {
			r.index = 1
			f.deploy(r, "a", "b")
			f.awaitFound(r, "Ann", "10")
		}
		r.schema = 2
		f.deploy(r, "a", "b")
		f.migrate()
		f.wantExpiry(due, "[{2 10}]")
	})
}

func TestShorterExpireWaitsForMigration(t *testing.T) {
	for name, before := range map[string]time.Duration{"added": 0, "shortened": time.Hour} {
		t.Run(name, func(t *testing.T) {
			forBothKinds(t, release{schema: 1, expire: before}, func(t *testing.T, f *fleet, r release) {
				f.populate(10)
				time.Sleep(time.Minute)
				f.rename("young", "Bob")
				due := time.Now().Add(time.Minute)
				r.expire = time.Minute
				f.deploy(r, "a", "b")
				time.Sleep(settle)
				f.wantExpireOutstanding(11)

				if m := f.migrate(); m.Expiring != 11 || m.Overdue != 10 {
					t.Errorf("got %+v", m)
				}
				f.wantExpireOutstanding(0)
				f.wantExpiry(due, "[{1 1}]")
			})
		})
	}
}

func TestLongerExpireProtectsAtOnce(t *testing.T) {
	forBothKinds(t, release{schema: 1, expire: 30 * time.Second}, func(_ *testing.T, f *fleet, r release) {
		f.populate(20)
		r.expire = 2 * time.Minute
		due := time.Now().Add(r.expire)
		f.deploy(r, "a")
		time.Sleep(45 * time.Second) // b still has the old one
		f.deploy(r, "b")
		f.wantExpireOutstanding(0)
		f.wantExpiry(due, "[{1 20}]")
	})
}

func TestRemovedExpireDoesNotReturnByItself(t *testing.T) {
	forBothKinds(t, release{schema: 1, expire: time.Minute}, func(t *testing.T, f *fleet, first release) {
		f.rename("fired", "Ann")
		time.Sleep(40 * time.Second)
		f.rename("changed", "Ann")
		f.deploy(release{schema: 1, memory: first.memory}, "a", "b")
		_, err := f.app.note.Call(t.Context(), f.front, "changed", nil)
		f.must(err)
		time.Sleep(25 * time.Second)

		f.deploy(first, "a", "b")
		time.Sleep(2 * time.Minute)
		f.wantExpireOutstanding(2)
	})
}

func TestLongerExpireProtectsEndedRuns(t *testing.T) {
	runFleet(t, release{schema: 1, expire: 30 * time.Second}, func(t *testing.T, f *fleet) {
		f.must(f.app.wait.Start(t.Context(), f.front, "r", time.Second))
		_, err := f.app.wait.Result(t.Context(), f.front, "r")
		f.must(err)
		f.deploy(release{schema: 1, expire: 90 * time.Second}, "a", "b")
		for _, want := range []rpc.Code{rpc.OK, rpc.NotFound} {
			time.Sleep(time.Minute)
			if _, _, err := f.app.wait.Status(t.Context(), f.front, "r"); rpc.CodeOf(err) != want {
				t.Errorf("got %v; want %v", err, want)
			}
		}
	})
}
