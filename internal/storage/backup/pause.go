package backup

import (
	"context"
	"errors"

	"github.com/meshnode/meshnode/internal/storage/pausetable"
	"github.com/meshnode/meshnode/internal/storage/storeclient"
	"github.com/meshnode/meshnode/internal/storage/sysrecord"
	"github.com/meshnode/meshnode/store"
)

// pauseAll pauses all kinds, if that was requested. Nodes read the pauses together with the marker, so a node that sees
// the end of the restore also sees the pause.
func (re *restorer) pauseAll(ctx context.Context) error {
	if !re.Paused {
		return nil
	}
	for range maxRounds {
		values, err := re.load(ctx, []store.Read{sysrecord.Pauses.Read(), sysrecord.Clock.Read()})
		if err != nil {
			return err
		}
		t := pausetable.Parse(&values[0].Record)
		wall := values[1].Now.Add(storeclient.ParseClock(&values[1].Record).Offset)
		t.Pause(pausetable.All, pausetable.Entry{Since: wall, By: "restore"})
		if done, err := re.apply(ctx, t.Txn()); done || err != nil {
			re.report.Paused = done
			return err
		}
	}
	return errors.New("the restore keeps conflicting with changes of the pauses")
}
