package consensus

// LeaderOf exports leaderOf for the upstream reproductions, which use plain hashicorp/raft.
var LeaderOf = leaderOf
