package backup

import "github.com/meshnode/meshnode/internal/base/clusterversion"

// The backups of early releases differ from today's:
//
//	0.1  It has the format 1, without rows, and its entities end after their state. No item names the store.
//	0.2  The first item has no time, so Summary.Taken is that of the last write.

// firstVersion is the format of release 0.1.
const firstVersion = "1\n"

// unknownStore is the Summary.Store of a backup that does not name its store. No store has this id.
const unknownStore = "0000000000000000"

// summaryWithoutOrigin is the summary before the first item, which most backups use to name their store.
func summaryWithoutOrigin() Summary {
	return Summary{Store: unknownStore, ClusterVersion: clusterversion.Oldest}
}

// fromFirstVersion converts an encoded item of the format 1.
func fromFirstVersion(item []byte) []byte {
	if item[0] == tagEntity {
		return append(item, 0, 0) // an empty Meta, and no index entries
	}
	return item
}
