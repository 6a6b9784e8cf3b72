package faults_test

const matrixPackage = "internal/testing/clustertest/matrix"

// callBugs each break one kind of call, while plain gets, puts and transactions keep working.
var callBugs = []bug{
	{
		name: "Has is a stale read",
		edits: []edit{{
			file: "db.go",
			old:  "db.backend.Has(ctx, byte(db.consistency),",
			new:  "db.backend.Has(ctx, byte(StaleReads),",
		}},
		says: `registers: not linearizable`,
	},
	{
		name: "a key iterator is a stale read",
		edits: []edit{prepend("db.go", "func (db *DB) NewKeyIterator(slice *util.Range, ro *opt.ReadOptions) iterator.Iterator {",
			"db = db.WithConsistency(StaleReads)")},
		says: `registers: not linearizable`,
	},
	{
		name: "GetMany reads from two snapshots",
		edits: []edit{prepend("db.go", "func (db *DB) GetMany(ctx context.Context, keys ...[]byte) (values [][]byte, err error) {", `
	if len(keys) > 4 {
		if values, err = db.GetMany(ctx, keys[:4]...); err != nil {
			return nil, err
		}
		rest, err := db.GetMany(ctx, keys[4:]...)
		return append(values, rest...), err
	}`)},
		says: `bank: get many`,
		test: "TestAllFaultsAtADistance",
		only: "packets are late",
	},
	{
		name: "GetMany adds nothing to the read set",
		edits: []edit{{
			file: "internal/kv/txn/txn.go",
			old:  "r.addKey(string(unwritten[i]), f.Version)",
			new:  "",
		}},
		says: `lists: `,
		test: "TestAllFaultsAtADistance",
		only: "packets are late",
	},
	{
		name: "a key iterator adds nothing to the read set",
		edits: []edit{{
			file: "internal/kv/txn/txn.go",
			old:  "t.iterate(r, func() VersionedIterator { return t.view.Keys(t.db.Context, r, ro) })",
			new:  "t.writes.NewIterator(t.view.Keys(t.db.Context, r, ro), r)",
		}},
		says: `lists: `,
		test: "TestAllFaultsAtADistance",
		only: "packets are late",
	},
	{
		name: "a table's scan is a stale read",
		edits: []edit{prepend("table/table.go", "Scan(ctx context.Context, r Range[K]) iter.Seq2[Row[K, V], error] {",
			"t = t.WithDB(t.db.WithConsistency(skiff.StaleReads))")},
		says: `registers: not linearizable`,
	},
	{
		name: "a table swaps whatever the version is",
		edits: []edit{{
			file: "table/versions.go",
			old:  "newVersion, err = until(t.db, r.deadline).CompareAndSwap(",
			new:  "_, version, _ = t.db.GetVersioned(ctx, k)\nnewVersion, err = t.db.CompareAndSwap(",
		}},
		says: `registers: not linearizable`,
	},
	{
		name: "bulk has two batches in flight",
		edits: []edit{{
			file: "bulk/queue.go",
			old:  "if err := q.commitInParts(ctx, writes); err != nil {",
			new: `var first sync.WaitGroup
		first.Go(func() { _ = q.commitInParts(ctx, writes) })
		_ = q.commitInParts(ctx, q.take())
		first.Wait()
		if q.err != nil {`,
		}},
		says: `imports: (out of order|no prefix|wrong prefix)`,
	},
	{
		name: "an HTTP transaction ignores its conditions",
		edits: []edit{{
			file: "web/writes.go",
			old:  "&t.Batch, t.Conditions)",
			new:  "&t.Batch, nil)",
		}},
		says: `http: not linearizable`,
	},
	{
		name: "the late copy of a grant is applied",
		edits: []edit{{
			file: "internal/statemachine/sessions.go",
			old:  "	if !seen {\n		change.Index = index\n",
			new:  "	if seen {\n		b.changePermissions(c.Access, index)\n	} else {\n		change.Index = index\n",
		}},
		says: `permissions: not linearizable`,
		test: "TestPermissionsUnderOneWayDelays",
	},
	{
		name: "an abandoned write is not fenced",
		edits: []edit{{
			file: "internal/statemachine/batch.go",
			old:  "b.fence(c.Order.Abandoned)",
			new:  "b.fence(nil)",
		}},
		says: `tokens: .* has overtaken its writer's next write`,
		test: "TestOrderUnderOneWayDelays",
	},
	{
		name: "the list of roles is a stale read",
		edits: []edit{{
			file: "internal/node/database/permissions.go",
			old:  "h.Await(ctx, protocol.LinearizableReads); err != nil {\n\t\treturn nil, err",
			new:  "h.Await(ctx, protocol.StaleReads); err != nil {\n\t\treturn nil, err",
		}},
		says: `permissions: not linearizable`,
		test: "TestPermissionsUnderOneWayDelays",
	},
	{
		name: "a table's count ignores StaleReads",
		edits: []edit{prepend("table/table.go", "Count(ctx context.Context, r Range[K]) (int64, error) {",
			"t = t.WithDB(t.db.WithConsistency(skiff.LinearizableReads))")},
		says:  `Table.Count returned`,
		of:    matrixPackage,
		test:  "TestReads",
		alone: true,
	},
	{
		name: "a batch ignores the TTL of its handle",
		edits: []edit{prepend("db.go", "func (db *DB) Write(batch *leveldb.Batch, wo *opt.WriteOptions) error {",
			"db = db.WithoutTTL()")},
		says:  `Write: .* is left after the TTL`,
		of:    matrixPackage,
		test:  "TestWrites/WithTTL",
		alone: true,
	},
	{
		name: "roles restrict entries below their feature level",
		edits: []edit{{
			file: "internal/statemachine/permissions.go",
			old:  "level >= command.LevelRoles || table.On()",
			new:  "level >= 1 || table.On()",
		}},
		says:  `level 2, a put of role "app": denied true`,
		of:    "internal/statemachine",
		test:  "TestRolesWithoutAdminNeedLevel",
		alone: true,
	},
	{
		name: "no node checks a write below the level of roles",
		edits: []edit{{
			file: "internal/node/database/permissions.go",
			old:  "!h.caller.HasRoles() || h.State.ChecksRoles()",
			new:  "!h.caller.HasRoles() || h.State.Level() > 0",
		}},
		says:  `put without the permission: got <nil>`,
		of:    ".",
		test:  "TestRolesApplyBelowTheirLevel",
		alone: true,
	},
	{
		name: "a node writes below the minimum feature level",
		edits: []edit{{
			file: "internal/node/database/write.go",
			old:  "if err := h.config.AwaitMinLevel(ctx); err != nil {",
			new:  "if err := error(nil); err != nil {",
		}},
		says:  `node, put: got <nil>`,
		of:    ".",
		test:  "TestNoWritesBelowMinLevel",
		alone: true,
	},
	{
		name: "a client writes below the minimum feature level",
		edits: []edit{{
			file: "internal/client/write.go",
			old:  "if !c.cluster.hasMinLevel.Load() {",
			new:  "if false {",
		}},
		says:  `client of old nodes, put: got <nil>`,
		of:    ".",
		test:  "TestNoWritesBelowMinLevel",
		alone: true,
	},
	{
		name: "a certificate without the mark makes a member",
		edits: []edit{{
			file: "internal/rpc/secure/secure.go",
			old:  "err == nil && !l.hasMemberMark(chain[0])",
			new:  "false",
		}},
		says:  `no mark, its connection to a member: got <nil>`,
		of:    "internal/rpc/secure",
		test:  "TestOnlyAMarkMakesAMember",
		alone: true,
	},
}

// prepend returns an edit that adds code at the start of a function.
func prepend(file, signature, code string) edit {
	return edit{file: file, old: signature, new: signature + "\n" + code}
}
