package inprocess

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"testing"
	"testing/synctest"
)

func TestRequestAndResponseStreamAtTheSameTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		echo := Transport{Logger: slog.New(slog.DiscardHandler), Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Kind", r.URL.Query().Get("kind"))
			w.WriteHeader(http.StatusAccepted)
			_, _ = io.Copy(w, r.Body)
		})}
		read, write := io.Pipe()
		request, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://here/echo?kind=stream", read)
		response, err := echo.RoundTrip(request)
		if err != nil {
			t.Fatal(err)
		}
		if response.StatusCode != http.StatusAccepted || response.Header.Get("Kind") != "stream" {
			t.Errorf("got %d %v", response.StatusCode, response.Header)
		}
		for _, text := range []string{"one", "two"} {
			_, _ = io.WriteString(write, text)
			got := make([]byte, len(text))
			if _, err := io.ReadFull(response.Body, got); err != nil || string(got) != text {
				t.Fatalf("got %q, %v", got, err)
			}
		}
		_ = write.Close()
		defer response.Body.Close()
		if rest, err := io.ReadAll(response.Body); err != nil || len(rest) > 0 {
			t.Errorf("got %q, %v after the end", rest, err)
		}
	})
}

func TestClosedResponseEndsHandler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ended := make(chan error, 1)
		endless := Transport{Logger: slog.New(slog.DiscardHandler), Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.WriteString(w, "first")
			<-r.Context().Done()
			_, err := io.WriteString(w, "second")
			ended <- err
		})}
		request, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://here/", http.NoBody)
		response, err := endless.RoundTrip(request)
		if err != nil {
			t.Fatal(err)
		}
		_ = response.Body.Close()
		if err := <-ended; err == nil {
			t.Error("the handler could still write")
		}
	})
}

func TestPanicOfHandlerBreaksResponse(t *testing.T) {
	broken := Transport{Logger: slog.New(slog.DiscardHandler), Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, "part")
		panic(http.ErrAbortHandler)
	})}
	request, _ := http.NewRequestWithContext(context.WithoutCancel(t.Context()), http.MethodGet, "http://here/", http.NoBody)
	response, err := broken.RoundTrip(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if _, err := io.ReadAll(response.Body); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("got %v", err)
	}
}

func TestHandlerRefusesRequestThatIsStillSent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		refuse := Transport{Logger: slog.New(slog.DiscardHandler), Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, "refused", http.StatusBadRequest)
		})}
		read, write := io.Pipe()
		request, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://here/", read)
		response, err := refuse.RoundTrip(request)
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		if _, err := io.WriteString(write, "long"); !errors.Is(err, io.ErrClosedPipe) { // before the response is read
			t.Errorf("got %v", err)
		}
		if text, err := io.ReadAll(response.Body); string(text) != "refused\n" || err != nil {
			t.Errorf("got %q, %v", text, err)
		}
	})
}

func TestLargeResponseWaitsForReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		written := 0
		large := Transport{Logger: slog.New(slog.DiscardHandler), Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			for range 4 {
				n, _ := w.Write(make([]byte, bufferBytes))
				written += n
			}
		})}
		request, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://here/", http.NoBody)
		response, err := large.RoundTrip(request)
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		synctest.Wait()
		if written != bufferBytes {
			t.Errorf("the handler has written %d bytes although nobody reads", written)
		}
		if data, err := io.ReadAll(response.Body); len(data) != 4*bufferBytes || err != nil {
			t.Errorf("got %d bytes, %v", len(data), err)
		}
	})
}
