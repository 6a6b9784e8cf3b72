package faults_test

// indexBugs make a secondary index differ from its table, or let two rows share a unique key.
var indexBugs = []bug{
	{
		name: "a put without a declaration records no unindexed row",
		edits: []edit{{
			file: "internal/statemachine/indexes.go",
			old:  "d.Basis != indexing.ForRewrite:\n\t\treturn indexing.Unindexed",
			new:  "d.Basis != indexing.ForRewrite:\n\t\treturn \"\"",
		}},
		says:  `the index differs from the table`,
		test:  "TestIndexModel",
		of:    "table",
		alone: true,
	},
	{
		name: "a declaration survives a later write of its row",
		edits: []edit{{
			file: "internal/statemachine/indexes.go",
			old:  "if d.Value != indexing.DigestOf(value) {",
			new:  "if d.Value != indexing.DigestOf(value) && false {",
		}},
		says:  `the index differs from the table|needs a new index name`,
		test:  "TestIndexModel",
		of:    "table",
		alone: true,
	},
	{
		name: "a background declaration ignores a change of its row",
		edits: []edit{{
			file: "internal/statemachine/indexes.go",
			old:  "version == 0 || version > r.declaration.Snapshot",
			new:  "version == 0",
		}},
		says:  `the index differs from the table|needs a new index name`,
		test:  "TestIndexModel",
		of:    "table",
		alone: true,
	},
	{
		name: "the end of a lease leaves index entries",
		edits: []edit{{
			file: "internal/statemachine/batch.go",
			old:  "return nil, b.updateIndexes(indexed)",
			new:  "if w.IsKeepers() {\nreturn nil, nil\n}\nreturn nil, b.updateIndexes(indexed)",
		}},
		says:  `entry of the absent row`,
		test:  "TestIndexModel",
		of:    "table",
		alone: true,
	},
	{
		name: "an index read misses the transaction's writes",
		edits: []edit{{
			file: "table/indextx.go",
			old:  "if !indexHooks.HasWrites(tx) {",
			new:  "if true {",
		}},
		says:  `the index differs from the table|share the unique key`,
		test:  "TestIndexModel",
		of:    "table",
		alone: true,
	},
	{
		name: "the check of a unique key is not validated",
		edits: []edit{{
			file: "table/indexread.go",
			old:  "t.untracked(2))",
			new:  "t.untracked(len(records)))",
		}},
		says:  `share the unique key`,
		test:  "TestIndexModel",
		of:    "table",
		alone: true,
	},
	{
		name: "a build skips rows when it continues",
		edits: []edit{{
			file: "table/indexbuild.go",
			old:  "next = append(append(next[:0], r.row...), 0)",
			new:  "next = append([]byte(r.row[:len(r.row)-3]), r.row[len(r.row)-3]+1, 0xff) // 100 rows on",
		}},
		says:  `the index differs from the table at the end`,
		test:  "TestIndexModel",
		of:    "table",
		alone: true,
	},
	{
		name: "an unindexed row frees its unique keys",
		edits: []edit{{
			file: "internal/statemachine/indexes.go",
			old:  "return indexing.Holders{Count: count}",
			new:  "return indexing.Holders{Count: count - 1}",
		}},
		says:  `belongs to both`,
		test:  "TestUniqueKeyRaces",
		of:    "table",
		alone: true,
	},
}
