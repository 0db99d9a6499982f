// Package testcluster starts nodes for tests, on the simulated network and in virtual time.
//
//	testcluster.Run(t, func(t *testing.T) {
//		c := testcluster.New(t, node.New, func(h testcluster.Host) node.Config {
//			return node.Config{
//				Name: h.Name, Cluster: h.Cluster, Bind: h.Bind, Seeds: h.Seeds, Network: h.Network,
//				Logger: h.Logger, Profile: membership.Local,
//			}
//		})
//		c.Setup = func(n *node.Node) { hello.Handle(n, serve) }
//		a, b := c.Start("a"), c.Start("b", func(cfg *node.Config) { cfg.Weight = 2 })
//		c.Agree()
//		c.Freeze("b")
//		time.Sleep(time.Minute) // returns at once
//	})
//
// The package is generic over the node and its configuration, so that the tests inside package
// node can import it. Package sim cannot serve them, because it imports node.
//
// Outside virtual time, a Cluster uses loopback sockets and cannot inject faults. That is for
// benchmarks, and for tests that are about real sockets.
package testcluster
