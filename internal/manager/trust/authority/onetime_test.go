package authority

import (
	"testing"
	"time"
)

func TestOneTimeToken(t *testing.T) {
	c, now := newCluster(t), time.Now()
	shared := c.token(manager)
	token, expires, err := c.CreateToken(t.Context(), manager, time.Hour)
	if err != nil || expires.Sub(now) < time.Hour || expires.Sub(now) > time.Hour+time.Minute {
		t.Fatalf("got a token until %s: %v", expires, err)
	}
	if again := c.token(manager); again != shared || again == token.String() {
		t.Errorf("the shared token changed from %s to %s", shared, again)
	}
	first, other := newKey(t), newKey(t)
	for range 2 { // the machine repeats its request if it has not received the answer
		grant, err := c.Join(t.Context(), token.String(), request(t, first, now), now)
		if err != nil || grant.Identity.Role != manager {
			t.Fatalf("got a certificate for %v: %v", grant.Identity, err)
		}
	}
	_, err = c.Join(t.Context(), token.String(), request(t, other, now), now)
	says(t, err, ErrTokenUsed, "--once")
	if _, err := c.Join(t.Context(), shared, request(t, other, now), now); err != nil {
		t.Errorf("the shared token: %v", err)
	}
	late := now.Add(2 * time.Hour)
	_, err = c.Join(t.Context(), token.String(), request(t, first, late), late)
	says(t, err, ErrTokenExpired)
}

func TestRotateRevokesOneTimeTokens(t *testing.T) {
	c, now := newCluster(t), time.Now()
	worker, _, err := c.CreateToken(t.Context(), agent, 0)
	if err != nil {
		t.Fatal(err)
	}
	mine, _, err := c.CreateToken(t.Context(), manager, 0)
	if err != nil {
		t.Fatal(err)
	}
	if _, _, err := c.Token(t.Context(), manager, true, 0); err != nil {
		t.Fatal(err)
	}
	_, err = c.Join(t.Context(), mine.String(), request(t, newKey(t), now), now)
	says(t, err, ErrToken)
	if _, err := c.Join(t.Context(), worker.String(), request(t, newKey(t), now), now); err != nil {
		t.Errorf("the token of the other role: %v", err)
	}
}

func TestOneTimeTokensAreLimited(t *testing.T) {
	c := newCluster(t)
	for range maxOneTimeTokens {
		if _, _, err := c.CreateToken(t.Context(), agent, 0); err != nil {
			t.Fatal(err)
		}
	}
	if _, _, err := c.CreateToken(t.Context(), agent, 0); err == nil {
		t.Error("the state contains any number of tokens")
	}
}
