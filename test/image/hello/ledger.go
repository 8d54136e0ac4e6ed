package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"strconv"
	"strings"
	"time"
)

// The SQL of the ledger. An order refers to the release that has stored it, so a release cannot
// store orders before its migration has run. The padding makes the table grow steadily, so that a
// full disk soon affects the database.
const (
	migrateLedger = `CREATE TABLE IF NOT EXISTS releases (number int PRIMARY KEY);
		CREATE TABLE IF NOT EXISTS ledger (id bigint, release int REFERENCES releases, padding text);
		INSERT INTO releases VALUES (%d) ON CONFLICT DO NOTHING;
		SELECT count(*) FROM releases`
	storeInLedger = `INSERT INTO ledger VALUES (%d, %d, repeat('x', 1000)) RETURNING id`
	listLedger    = `SELECT coalesce(string_agg(id::text, ' '), '') FROM ledger`
)

const (
	// storeTimeout limits how long a request waits for PostgreSQL or etcd.
	storeTimeout = 10 * time.Second
	// memberTimeout limits how long a request waits for one member of etcd.
	memberTimeout = 2 * time.Second
	memberPause   = 100 * time.Millisecond
)

// migrate prepares the database for the release $VERSION of the ledger.
func migrate(ctx context.Context, w io.Writer, args []string) error {
	if err := required(args, "the address of the database"); err != nil {
		return err
	}
	release, err := strconv.Atoi(os.Getenv("VERSION"))
	if err != nil {
		return fmt.Errorf("VERSION: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	count, err := queryText(ctx, args[0], fmt.Sprintf(migrateLedger, release))
	if err == nil {
		fmt.Fprintln(w, "releases in the database:", count)
	}
	return err
}

// ledger serves an API that stores numbers in PostgreSQL and in etcd.
func ledger(ctx context.Context, _ io.Writer, args []string) error {
	if err := required(args, "the address of the database", "the address of a member of etcd"); err != nil {
		return err
	}
	release, err := strconv.Atoi(os.Getenv("VERSION"))
	if err != nil {
		return fmt.Errorf("VERSION: %w", err)
	}
	routes := http.NewServeMux()
	handle := func(pattern, store string, do func(ctx context.Context, id int) (string, error)) {
		routes.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			ctx, cancel := context.WithTimeout(r.Context(), storeTimeout)
			defer cancel()
			id, _ := strconv.Atoi(r.PathValue("id")) // 0 if the pattern has none
			answer, err := do(ctx, id)
			w.Header().Set("Ledger-Release", strconv.Itoa(release))
			if err != nil {
				log.Printf("%s: %v", store, err)
				w.Header().Set("Ledger-Failed", store)
				http.Error(w, err.Error(), http.StatusBadGateway)
				return
			}
			fmt.Fprint(w, answer)
		})
	}
	database, members := args[0], etcdMembers(args[1:])
	handle("GET /ping/", "", func(context.Context, int) (string, error) { return "", nil })
	handle("POST /db/{id}", "db", func(ctx context.Context, id int) (string, error) {
		return queryText(ctx, database, fmt.Sprintf(storeInLedger, id, release))
	})
	handle("GET /db", "db", func(ctx context.Context, _ int) (string, error) { return queryText(ctx, database, listLedger) })
	handle("POST /etcd/{id}", "etcd", members.put)
	handle("GET /etcd", "etcd", members.list)

	server := &http.Server{Addr: ":8080", Handler: routes, ReadHeaderTimeout: 10 * time.Second}
	failed := make(chan error, 1)
	go func() { failed <- server.ListenAndServe() }()
	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
		return server.Shutdown(context.WithoutCancel(ctx))
	}
}

// etcdMembers contains the addresses of the members of an etcd cluster. Its methods use etcd's JSON
// gateway, in which keys are in base64, as encoding/json writes a []byte.
type etcdMembers []string

func (m etcdMembers) put(ctx context.Context, id int) (string, error) {
	return "", m.call(ctx, id, "put", map[string]any{"key": []byte(strconv.Itoa(id))}, new(struct{}))
}

// list returns all keys that begin with a digit.
func (m etcdMembers) list(ctx context.Context, first int) (string, error) {
	var answer struct{ Kvs []struct{ Key []byte } }
	err := m.call(ctx, first, "range", map[string]any{"key": []byte("0"), "range_end": []byte(":")}, &answer)
	var keys []string
	for _, pair := range answer.Kvs {
		keys = append(keys, string(pair.Key))
	}
	return strings.Join(keys, " "), err
}

// call tries the members in turn until one of them answers, as etcd's own clients do.
func (m etcdMembers) call(ctx context.Context, first int, method string, request, answer any) error {
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	for i := first; ; i++ {
		err := postJSON(ctx, "http://"+m[i%len(m)]+"/v3/kv/"+method, body, answer)
		if err == nil || !wait(ctx, memberPause) {
			return err
		}
	}
}

func postJSON(ctx context.Context, url string, body []byte, answer any) error {
	ctx, cancel := context.WithTimeout(ctx, memberTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		return err
	}
	if response.StatusCode != http.StatusOK {
		return errors.New(string(text))
	}
	return json.Unmarshal(text, answer)
}
