package txn

// WarnIgnoredOptions logs a warning if a *skiff.Tx lacks an option of a table's *skiff.DB. Package
// skiff sets it, and the deprecated table.Table.In calls it. It is a hook so that the public API
// does not grow for a deprecated method, and untyped because this package is below both.
var WarnIgnoredOptions func(tx, db any, table string)
