// Commits each fenced request together with its mark, for database/sql.
// Wrap the handler of each fenced path in Fence. That handler takes its transaction from TxOf.
package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
)

var _, requireClaim = os.LookupEnv("REQUIRE_CLAIM")
var freesKey = map[int]bool{
	401: true, 403: true, 404: true, 405: true, 409: true, 421: true, 425: true, 429: true,
}

const mark = `SELECT outrider.mark($1, $2::integer, $3::bytea, $4::jsonb)
              WHERE $2 < 300 OR pg_current_xact_id_if_assigned() IS NOT NULL`

// Queries omits Commit and Rollback, which belong to Fence.
type Queries interface {
	ExecContext(context.Context, string, ...any) (sql.Result, error)
	PrepareContext(context.Context, string) (*sql.Stmt, error)
	QueryContext(context.Context, string, ...any) (*sql.Rows, error)
	QueryRowContext(context.Context, string, ...any) *sql.Row
}

// Tx is the transaction of one request.
type Tx struct {
	Queries
	hooks    []func()
	rollback func() error
}

type txKey struct{}

func TxOf(r *http.Request) *Tx { return r.Context().Value(txKey{}).(*Tx) }

// AfterCommit runs the hook after the request's commit, unless the hook's savepoint was rolled back.
func (tx *Tx) AfterCommit(hook func()) { tx.hooks = append(tx.hooks, hook) }

// Transaction runs a handler's own transaction as a savepoint, which an error rolls back.
func (tx *Tx) Transaction(ctx context.Context, work func() error) error {
	if _, err := tx.ExecContext(ctx, "SAVEPOINT own"); err != nil {
		return err
	}
	hooks, end := tx.hooks, "RELEASE own"
	failure := work()
	if failure != nil {
		tx.hooks, end = hooks, "ROLLBACK TO own; RELEASE own"
	}
	if _, err := tx.ExecContext(ctx, end); err != nil {
		tx.rollback()
		return err
	}
	return failure
}

func Fence(db *sql.DB, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		response := httptest.NewRecorder()
		if err := serveFenced(db, next, response, r); err != nil {
			log.Print(err)
			w.WriteHeader(http.StatusInternalServerError)
			return
		}
		for name, values := range response.Header() {
			w.Header()[name] = append(w.Header()[name], values...)
		}
		w.WriteHeader(response.Code)
		w.Write(response.Body.Bytes())
	})
}

func serveFenced(db *sql.DB, next http.Handler, response *httptest.ResponseRecorder, r *http.Request) error {
	claim := r.Header.Get("Outrider-Claim")
	if requireClaim && claim == "" && (r.Method == "POST" || r.Method == "PATCH") {
		return errors.New("the request has no Outrider-Claim")
	}
	outer, err := db.BeginTx(r.Context(), nil)
	if err != nil {
		return err
	}
	defer outer.Rollback() // also after a panic

	tx := &Tx{Queries: outer, rollback: outer.Rollback}
	next.ServeHTTP(response, r.WithContext(context.WithValue(r.Context(), txKey{}, tx)))
	if response.Code >= 500 || freesKey[response.Code] {
		return nil
	}
	if claim != "" {
		fields, _ := json.Marshal(response.Header())
		if _, err := outer.Exec(mark, claim, response.Code, response.Body.Bytes(), string(fields)); err != nil {
			return err
		}
	}
	if err := outer.Commit(); err != nil {
		return err
	}
	for _, hook := range tx.hooks {
		hook()
	}
	return nil
}
