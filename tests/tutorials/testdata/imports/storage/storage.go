package storage

import (
	"github.com/meshnode/meshnode/store"
	"github.com/meshnode/meshnode/store/builtin"
	"github.com/meshnode/meshnode/store/mongodb"
	"github.com/meshnode/meshnode/store/postgres"
	"github.com/meshnode/meshnode/store/storetest"
)

var Stores = []any{store.NewMemory, builtin.Open, mongodb.Open, postgres.Open, storetest.Run}
