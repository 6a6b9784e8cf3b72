module github.com/skiffdb/skiff/test/imports

go 1.27.0

require github.com/skiffdb/skiff v0.0.0-00010101000000-000000000000

require golang.org/x/sys v0.51.0 // indirect

replace github.com/skiffdb/skiff => ../..
