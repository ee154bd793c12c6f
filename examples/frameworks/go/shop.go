// A shop whose handlers know nothing of keys: go mod init shop && go mod tidy && go run .
package main

import (
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"net/http"
	"os"
	"time"

	_ "github.com/lib/pq"
)

// The lamp is sold out, and the sofa's warehouse is down. Any other item causes a panic.
var statusOfItem = map[string]int{"book": 201, "lamp": 409, "sofa": 503}
var errDeclined = errors.New("the card was declined")

func charge(card string) error {
	time.Sleep(20 * time.Millisecond)
	if card == "expired" {
		return errDeclined
	}
	return nil
}

func mailReceipt(reference string) {
	time.Sleep(20 * time.Millisecond)
	log.Print("mailed ", reference)
}

func pay(w http.ResponseWriter, r *http.Request) {
	var form struct{ Reference, Card, Item string }
	if json.NewDecoder(r.Body).Decode(&form) != nil || form.Reference == "" {
		w.WriteHeader(422)
		return
	}
	tx, ctx := TxOf(r), r.Context()
	if _, err := tx.ExecContext(ctx, "INSERT INTO orders (reference) VALUES ($1)", form.Reference); err != nil {
		w.WriteHeader(500)
		return
	}
	var id int
	err := tx.Transaction(ctx, func() error {
		const insert = "INSERT INTO payments (reference) VALUES ($1) RETURNING id"
		if err := tx.QueryRowContext(ctx, insert, form.Reference).Scan(&id); err != nil {
			return err
		}
		tx.AfterCommit(func() { mailReceipt(form.Reference) })
		return charge(form.Card)
	})
	switch err {
	case nil:
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("Location", fmt.Sprint("/payments/", id))
		w.WriteHeader(statusOfItem[form.Item])
		json.NewEncoder(w).Encode(map[string]any{"id": id, "reference": form.Reference})
	case errDeclined:
		w.WriteHeader(402)
	default:
		w.WriteHeader(500)
	}
}

func main() {
	db, err := sql.Open("postgres", os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	db.SetMaxOpenConns(10)
	db.SetMaxIdleConns(10)
	http.Handle("/payments", Fence(db, http.HandlerFunc(pay)))
	http.HandleFunc("/ping", func(http.ResponseWriter, *http.Request) {})
	log.Fatal(http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), nil))
}
