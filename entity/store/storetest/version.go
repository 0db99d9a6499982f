package storetest

import "github.com/meshnode/meshnode/internal/base/clusterversion"

func testClusterVersion(h *harness) {
	for _, version := range []int{clusterversion.Newest, clusterversion.Newest, clusterversion.Oldest} {
		err := h.s.Finalize(h.ctx, version)
		h.require(err == nil, "Finalize: %v", err)
		info, err := h.s.Info(h.ctx)
		h.require(err == nil, "Info: %v", err)
		h.equal("the cluster version", info.ClusterVersion, clusterversion.Newest)
	}
}
