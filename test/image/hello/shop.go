package main

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"time"
)

// takeOrder stores an order, and returns all orders.
const takeOrder = `CREATE TABLE IF NOT EXISTS orders (id serial, item text);
	INSERT INTO orders (item) VALUES (convert_from('\x%x', 'UTF8'));
	SELECT string_agg(item, ', ' ORDER BY id) FROM orders`

// shop serves a small program whose data is in PostgreSQL.
func shop(ctx context.Context, _ io.Writer, args []string) error {
	if err := required(args, "the address of the database"); err != nil {
		return err
	}
	routes := http.NewServeMux()
	routes.HandleFunc("POST /orders", func(w http.ResponseWriter, r *http.Request) {
		orders, err := queryText(r.Context(), args[0], fmt.Sprintf(takeOrder, r.FormValue("item")))
		if err != nil {
			log.Print(err)
			http.Error(w, err.Error(), http.StatusBadGateway)
			return
		}
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		fmt.Fprintln(w, "orders in the database:", orders)
	})
	server := &http.Server{Addr: ":" + cmp.Or(os.Getenv("PORT"), "8080"), Handler: routes, ReadHeaderTimeout: 10 * time.Second}
	defer context.AfterFunc(ctx, func() { server.Close() })()
	if err := server.ListenAndServe(); ctx.Err() == nil {
		return err
	}
	return nil
}

// queryText runs SQL as the user postgres, without a password, and returns the last row, which must
// have one column. It speaks the protocol itself, so that the demo need not compile a driver:
// https://www.postgresql.org/docs/15/protocol-message-formats.html
func queryText(ctx context.Context, address, sql string) (string, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	var request []byte
	for _, message := range [][2]string{
		{"", "\x00\x03\x00\x00user\x00postgres\x00\x00"}, // StartupMessage of version 3.0
		{"Q", sql + "\x00"}, // Query
		{"X", ""},           // Terminate
	} {
		request = append(request, message[0]...)
		request = binary.BigEndian.AppendUint32(request, uint32(4+len(message[1])))
		request = append(request, message[1]...)
	}
	if _, err := conn.Write(request); err != nil {
		return "", err
	}
	answers, err := io.ReadAll(conn)
	row, failure := "", cmp.Or(err, errors.New("the database returned no row"))
	for len(answers) >= 5 {
		end := min(1+int(binary.BigEndian.Uint32(answers[1:])), len(answers))
		switch kind, body := answers[0], answers[5:end]; kind {
		case 'E': // ErrorResponse
			return "", fmt.Errorf("the database answered %q", body)
		case 'D': // DataRow: the number of columns, the length of the value, and the value
			row, failure = string(body[6:]), err
		}
		answers = answers[end:]
	}
	return row, failure
}
