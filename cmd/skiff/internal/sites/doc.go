// Package sites implements the multi-site commands: link (active-active replication), mirror
// (asynchronous replicas) and outbox (store and forward).
package sites
