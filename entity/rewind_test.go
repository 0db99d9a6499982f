package entity_test

import (
	"bytes"
	"testing"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/internal/storage/backup"
	"github.com/meshnode/meshnode/node"
)

func TestSubscriberGetsAGapWhenARestoreRepeatsPositions(t *testing.T) {
	forBothKinds(t, func(t *testing.T, h *harness) {
		if h.store == nil {
			return
		}
		h.actions["publish"] = func(ctx *entity.Context, _ *node.Node, _ *Account) (string, error) { return "", h.publish(ctx, "e") }
		a := h.start("a")
		s := h.subscribe(a, "k", "")
		s.expect("open:0")
		h.mustDo(a, "k", "publish")
		var file bytes.Buffer
		_ = backup.Write(t.Context(), h.store, &file)
		summary, _ := backup.Verify(bytes.NewReader(file.Bytes()))
		h.mustDo(a, "k", "publish")
		s.expect("open:0 1=e 2=e")
		lost := s.last.ID
		if _, err := backup.Restore(t.Context(), h.store, &file, summary, true); err != nil {
			t.Fatal(err)
		}
		h.mustDo(a, "k", "publish")
		h.subscribe(a, "k", lost).expect("open:2 gap(0):2")
	})
}
