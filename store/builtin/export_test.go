package builtin

import "github.com/meshnode/meshnode/store/builtin/internal/replica"

func (s *Store) Replica() *replica.Replica { return s.dir.current() }
