package txn

// WarnIgnoredOptions logs a warning if a table is used in a transaction that does not apply an
// option of the table's DB, such as a TTL. tx is a *skiff.Tx, db is a *skiff.DB, and table is the
// table's key prefix.
//
// Package skiff sets this variable, and the deprecated table.Table.In calls it. It is a hook so
// that the public API does not grow for a deprecated method. The parameters are untyped because
// this package cannot import package skiff.
var WarnIgnoredOptions func(tx, db any, table string)
