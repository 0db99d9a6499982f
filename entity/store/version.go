package store

import _ "github.com/meshnode/meshnode/entity/internal/sameversion" // rejects another version of the root module
