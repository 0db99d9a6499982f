package prom_test

import (
	"io"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/node/prom"
)

func TestMetricWithNilDescIsReported(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		n := newCluster(t).Start("a")
		prom.Add(n, prometheus.CollectorFunc(func(ch chan<- prometheus.Metric) {
			ch <- prometheus.NewInvalidMetric(nil, io.EOF)
		}))
		prom.Add(n, gauge("good", nil, seven))
		var text strings.Builder
		if n.WriteMetrics(&text) == nil {
			t.Error("no error for a nil Desc")
		}
		wantLines(t, text.String(), "good 7", "meshnode_ready 1")
	})
}
