package backup

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/meshnode/meshnode/entity/internal/storage/storeclient"
	"github.com/meshnode/meshnode/entity/internal/storage/sysrecord"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/rpc"
)

// MaxNameLead is how far the store time in a file's name may be ahead of what other evidence allows. Anyone who can write
// to the backups' location can choose a name, and a node cannot open an encrypted file to check it.
const MaxNameLead = 24 * time.Hour

// FindLineEnd finds a line's last backup up to a limit. A line is the series of scheduled backups whose names have one
// store id. Only a daemon with --backup-to serves this method.
var FindLineEnd = rpc.NewMethod[LineQuery, LineEnd]("mesh.FindLineEnd", rpc.MethodTimeout(30*time.Second), rpc.Requires(rpc.RoleRead))

// LineQuery is the request of FindLineEnd.
type LineQuery struct {
	Line  string `json:"line"`
	Limit int64  `json:"limit_us"` // a store time, in Unix microseconds
}

// LineEnd is the reply of FindLineEnd. Invariant: StoreTime does not exceed LineQuery.Limit.
type LineEnd struct {
	StoreTime int64    `json:"store_time_us"`     // 0 if there is no backup
	Ignored   []string `json:"ignored,omitempty"` // the first few files beyond the limit
}

// followLine sets afterBackups and Report.IgnoredFiles. Store time never goes back, so followLine ignores a file whose name
// is over MaxNameLead beyond the time that the backup's store could have reached by now.
//
// A destination that cannot be listed does not fail the restore: whoever later picks the newest backup there notices two histories.
func (re *restorer) followLine(ctx context.Context) error {
	values, err := re.load(ctx, []store.Read{sysrecord.Clock.Read()})
	if err != nil {
		return err
	}
	now, backupNow := re.currentTimes(storeclient.ParseClock(&values[0].Record), values[0].Now)
	limit := latest(now, backupNow.Add(MaxNameLead)) // A name in this store's past moves nothing.
	query := LineQuery{Line: cmp.Or(re.report.Line, re.report.Store), Limit: limit.UnixMicro()}
	results, _ := FindLineEnd.Gather(ctx, re.members, &query)
	for _, r := range results {
		if r.Err == nil {
			re.afterBackups = latest(re.afterBackups, time.UnixMicro(r.Reply.StoreTime+1))
			re.report.IgnoredFiles = append(re.report.IgnoredFiles, r.Reply.Ignored...)
		}
	}
	slices.Sort(re.report.IgnoredFiles)
	re.report.IgnoredFiles = slices.Compact(re.report.IgnoredFiles)
	return nil
}
