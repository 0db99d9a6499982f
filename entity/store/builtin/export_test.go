package builtin

import "github.com/meshnode/meshnode/entity/store/builtin/internal/replica"

func (s *Store) Replica() *replica.Replica { return s.dir.current() }
