package importleveldb

import "context"

// Inspection is the result of [Inspect].
type Inspection struct {
	Keys  bool   // the database has at least one key
	Files string // fingerprint of the files; differs if a file has changed
}

// Inspect opens a goleveldb as [Load] does, with the same errors, and describes its contents.
func Inspect(ctx context.Context, dir string) (Inspection, error) {
	source, err := openSource(ctx, dir)
	if err != nil {
		return Inspection{}, err
	}
	defer source.close()
	it := source.db.NewIterator(nil, nil)
	defer it.Release()
	found := Inspection{Keys: it.First(), Files: source.files.fingerprint}
	return found, source.explain(it.Error())
}
