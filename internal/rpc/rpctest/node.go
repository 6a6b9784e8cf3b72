// Package rpctest provides fakes for tests of connections between nodes.
package rpctest

import (
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/wire"
)

// Node is a fake rpc.Node. The function returns the node's cluster ID, or zero if the node is in no
// cluster.
type Node func() wire.ClusterID

func (n Node) Self() rpc.HandshakeID                                      { return rpc.HandshakeID{ClusterID: n()} }
func (n Node) LoggedClusterID() wire.ClusterID                            { return wire.ClusterID{} }
func (n Node) Replaced(string, rpc.HandshakeID) bool                      { return false }
func (n Node) Greeting(string) wire.Greeting                              { return wire.Greeting{} }
func (n Node) PrefaceReceived(wire.Preface, wire.PrefaceReply)            {}
func (n Node) PeerConnected(string, rpc.HandshakeID, wire.Greeting, bool) {}

// InNoCluster is a Node in no cluster.
var InNoCluster = Node(func() wire.ClusterID { return wire.ClusterID{} })
