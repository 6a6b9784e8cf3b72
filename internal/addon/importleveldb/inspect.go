package importleveldb

import "context"

// Found is the result of [Inspect].
type Found struct {
	Keys  bool   // the database has at least one key
	Files string // fingerprint of the files; differs if a file has changed
}

// Inspect opens a goleveldb as [Load] does, with the same errors, and describes its contents.
func Inspect(ctx context.Context, dir string) (Found, error) {
	source, err := openSource(ctx, dir)
	if err != nil {
		return Found{}, err
	}
	defer source.close()
	it := source.db.NewIterator(nil, nil)
	defer it.Release()
	found := Found{it.First(), source.files.fingerprint}
	return found, source.explain(it.Error())
}
