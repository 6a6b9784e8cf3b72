package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/table"
	"github.com/skiffdb/skiff/web"
)

// Account stands for your own data.
type Account struct {
	Name  string `json:"name"`
	Email string `json:"email"`
}

const maxBody = 1 << 20 // bytes

// tableRoutes is the application. Each request has the permissions of the handle that authorize
// returns for it, and takes at most timeout.
func tableRoutes(authorize func(*http.Request) (*skiff.DB, error), timeout time.Duration) http.Handler {
	mux := http.NewServeMux()
	handle := func(pattern string, serve func(http.ResponseWriter, *http.Request, *skiff.DB) error) {
		mux.Handle(pattern, web.Func(timeout, func(w http.ResponseWriter, r *http.Request) error {
			db, err := authorize(r)
			if err != nil {
				return err
			}
			return serve(w, r, db)
		}))
	}

	handle("GET /accounts/{id}", func(w http.ResponseWriter, r *http.Request, db *skiff.DB) error {
		account, version, err := accountsOf(db).GetVersioned(r.Context(), r.PathValue("id"))
		setETag(w, version, err)
		return respond(w, account, err)
	})
	handle("PUT /accounts/{id}", func(w http.ResponseWriter, r *http.Request, db *skiff.DB) error {
		account, err := readAccount(w, r)
		var version uint64
		if err == nil {
			version, err = putAccount(r, db, account)
		}
		setETag(w, version, err)
		return respond(w, nil, err)
	})
	handle("DELETE /accounts/{id}", func(w http.ResponseWriter, r *http.Request, db *skiff.DB) error {
		return respond(w, nil, deleteAccount(r, accountsOf(db)))
	})

	handle("GET /counters/{name}", func(w http.ResponseWriter, r *http.Request, db *skiff.DB) error {
		count, err := countersOf(db).Get(r.Context(), r.PathValue("name"))
		return respond(w, count, err)
	})
	// An increment is not idempotent, so a client must not simply repeat it after a 504.
	handle("POST /counters/{name}", func(w http.ResponseWriter, r *http.Request, db *skiff.DB) error {
		count, err := countersOf(db).Update(r.Context(), r.PathValue("name"), func(count int64, _ bool) (int64, error) {
			return count + 1, nil
		})
		return respond(w, count, err)
	})
	return mux
}

// Each caller has its own handle, and thus its own tables. A program with one handle should create
// them once, so that concurrent updates of a row share a commit.
func accountsOf(db *skiff.DB) *table.Table[string, Account] {
	return table.New[string, Account](db, "accounts/")
}

func countersOf(db *skiff.DB) *table.Table[string, int64] {
	return table.New[string, int64](db, "counters/")
}

// respond sends a result, or one of the application's own errors. It returns all other errors, for
// web.Func.
func respond(w http.ResponseWriter, result any, err error) error {
	status := http.StatusOK
	switch {
	case errors.Is(err, errBadBody), errors.Is(err, errBadETag):
		status, result = http.StatusBadRequest, map[string]string{"error": err.Error()}
	case errors.Is(err, errChanged):
		status, result = http.StatusPreconditionFailed, map[string]string{"error": err.Error()}
	case err != nil:
		return err
	case result == nil:
		w.WriteHeader(http.StatusNoContent)
		return nil
	}

	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(result) // fails only if the client is gone
	return nil
}

// putAccount stores an account, and returns its new version. With If-Match, it replaces only the
// version that the client has read.
func putAccount(r *http.Request, db *skiff.DB, account Account) (uint64, error) {
	accounts := accountsOf(db)
	id, tags := r.PathValue("id"), r.Header.Values("If-Match")
	if len(tags) == 0 {
		return db.UpdateVersioned(r.Context(), func(tx *skiff.Tx) error { return accounts.WithTx(tx).Put(id, account) })
	}

	version, err := parseETag(tags)
	if err != nil {
		return 0, err
	}
	version, err = accounts.CompareAndSwap(r.Context(), id, version, account)
	if errors.Is(err, skiff.ErrConflict) {
		return 0, errChanged
	}
	return version, err
}

// deleteAccount deletes an account. With If-Match, it deletes only the version that the client has read.
func deleteAccount(r *http.Request, accounts *table.Table[string, Account]) error {
	id, tags := r.PathValue("id"), r.Header.Values("If-Match")
	if len(tags) == 0 {
		return accounts.Delete(r.Context(), id)
	}

	version, err := parseETag(tags)
	if err == nil {
		err = accounts.CompareAndDelete(r.Context(), id, version)
	}
	if errors.Is(err, skiff.ErrConflict) {
		return errChanged
	}
	return err
}

func parseETag(tags []string) (version uint64, err error) {
	version, err = strconv.ParseUint(strings.Trim(tags[0], `"`), 10, 64)
	if err != nil || version == 0 || len(tags) > 1 {
		return 0, errBadETag
	}
	return version, nil
}

func setETag(w http.ResponseWriter, version uint64, err error) {
	if err == nil {
		w.Header().Set("ETag", fmt.Sprintf(`"%d"`, version))
	}
}

var (
	errBadBody = errors.New("invalid request body")
	errBadETag = errors.New("If-Match must be one ETag of this service")
	errChanged = errors.New("the account has changed; read it again")
)

func readAccount(w http.ResponseWriter, r *http.Request) (account Account, err error) {
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxBody))
	if _, tooLarge := errors.AsType[*http.MaxBytesError](err); tooLarge {
		return account, err
	}
	if err == nil {
		err = json.Unmarshal(body, &account)
	}
	if err != nil {
		return account, fmt.Errorf("%w: %w", errBadBody, err)
	}
	return account, nil
}
