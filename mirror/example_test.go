package mirror_test

import (
	"fmt"
	"log"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/mirror"
)

// A mirror copies the source's keys to the prefix "central/" of a nearby cluster.
func ExampleDB() {
	var nearby, source *skiff.DB // from Node.DB or Dial

	near := mirror.DB(nearby, source, []byte("central/"))
	if err := near.Put([]byte("config/lang"), []byte("de"), nil); err != nil {
		log.Fatal(err)
	}
	lang, err := near.Get([]byte("config/lang"), nil) // waits until the copy has the write
	fmt.Printf("%s %v\n", lang, err)
}
