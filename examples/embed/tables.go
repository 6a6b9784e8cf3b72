package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/table"
)

// Account stands for your own data.
type Account struct {
	Name  string `json:"name"`
	Email string `json:"email"`
}

const maxBody = 1 << 20 // bytes

// tableRoutes is the application. Each request's context must have a deadline.
func tableRoutes(db *skiff.DB) http.Handler {
	accounts := table.New[string, Account](db, "accounts/")
	counters := table.New[string, int64](db, "counters/")

	mux := http.NewServeMux()
	mux.HandleFunc("GET /accounts/{id}", func(w http.ResponseWriter, r *http.Request) {
		account, err := accounts.Get(r.Context(), r.PathValue("id"))
		writeValue(w, account, err)
	})
	mux.HandleFunc("PUT /accounts/{id}", func(w http.ResponseWriter, r *http.Request) {
		account, err := readAccount(w, r)
		if err == nil {
			err = accounts.Put(r.Context(), r.PathValue("id"), account)
		}
		writeResult(w, err)
	})
	mux.HandleFunc("DELETE /accounts/{id}", func(w http.ResponseWriter, r *http.Request) {
		writeResult(w, accounts.Delete(r.Context(), r.PathValue("id")))
	})
	mux.HandleFunc("GET /counters/{name}", func(w http.ResponseWriter, r *http.Request) {
		count, err := counters.Get(r.Context(), r.PathValue("name"))
		writeValue(w, count, err)
	})
	// An increment is not idempotent, so a client must not simply repeat it after a 504.
	mux.HandleFunc("POST /counters/{name}", func(w http.ResponseWriter, r *http.Request) {
		count, err := counters.Update(r.Context(), r.PathValue("name"), func(count int64, _ bool) (int64, error) {
			return count + 1, nil
		})
		writeValue(w, count, err)
	})
	return mux
}

var errBadBody = errors.New("invalid request body")

func readAccount(w http.ResponseWriter, r *http.Request) (account Account, err error) {
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxBody))
	if err == nil {
		err = json.Unmarshal(body, &account)
	}
	if err != nil {
		return account, fmt.Errorf("%w: %w", errBadBody, err)
	}
	return account, nil
}
