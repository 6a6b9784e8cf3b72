package table_test

import (
	"bytes"
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"errors"
	"fmt"

	"github.com/skiffdb/skiff/table"
)

// encryptingCodec encrypts the values of a table with AES-GCM. The first byte of a stored value is
// the number of its secret. Nonces are random, so one secret must encrypt fewer than 2^32 values.
type encryptingCodec[T any] struct {
	plain   table.Codec[T]
	secrets map[byte][]byte // AES keys, by number; each of them decrypts
	current byte            // the number of the secret that encrypts
}

func (c encryptingCodec[T]) aead(number byte) (cipher.AEAD, error) {
	secret, ok := c.secrets[number]
	if !ok {
		return nil, fmt.Errorf("secret %d is unknown", number)
	}
	block, err := aes.NewCipher(secret)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCMWithRandomNonce(block)
}

func (c encryptingCodec[T]) Encode(value T) ([]byte, error) {
	aead, err := c.aead(c.current)
	if err != nil {
		return nil, err
	}
	plaintext, err := c.plain.Encode(value)
	if err != nil {
		return nil, err
	}
	return aead.Seal([]byte{c.current}, nil, plaintext, nil), nil
}

func (c encryptingCodec[T]) Decode(stored []byte) (T, error) {
	var zero T
	if len(stored) == 0 {
		return zero, errors.New("the value is not encrypted")
	}

	aead, err := c.aead(stored[0])
	if err != nil {
		return zero, err
	}
	plaintext, err := aead.Open(nil, nil, stored[1:], nil)
	if err != nil {
		return zero, err
	}
	return c.plain.Decode(plaintext)
}

// A codec can encrypt values, so that the log, backups and mirrors have only ciphertext. The rows'
// keys stay readable, and a value that is copied to another row decodes there.
//
// To rotate the secret, first give the new one to all programs. Then make it the current one, and
// rewrite the rows. Keep the old secret for as long as the old backups.
func ExampleCodec_encrypted() {
	ctx := context.Background()
	db, stop := openDB(ctx)
	defer stop()

	secret := make([]byte, 32) // a real secret comes from outside the cluster
	rand.Read(secret)
	codec := encryptingCodec[Order]{plain: table.JSON[Order]{}, secrets: map[byte][]byte{1: secret}, current: 1}
	orders := table.New[string, Order](db, "order/").WithValues(codec)

	check(orders.Put(ctx, "a", Order{Customer: "Ada Lovelace"}))
	order, err := orders.Get(ctx, "a")
	check(err)
	fmt.Println("decrypted:", order.Customer)

	stored, err := db.Get([]byte("order/a"), nil)
	check(err)
	fmt.Println("stored as plaintext:", bytes.Contains(stored, []byte("Ada Lovelace")))

	check(db.Put([]byte("order/b"), stored, nil))
	order, err = orders.Get(ctx, "b")
	check(err)
	fmt.Println("copied to another row:", order.Customer)
	// Output:
	// decrypted: Ada Lovelace
	// stored as plaintext: false
	// copied to another row: Ada Lovelace
}
