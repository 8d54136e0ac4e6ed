package session

import "context"

// searchManagers calls Options.SearchManagers in the background whenever the returned function
// `request` is called, unless a search is running. The function `stop` ends the search, and waits
// for it.
func (c *client) searchManagers(ctx context.Context) (request, stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	running := make(chan struct{}, 1)
	request = func() {
		if c.SearchManagers == nil {
			return
		}
		select {
		case running <- struct{}{}:
			go func() {
				defer func() { <-running }()
				c.SearchManagers(ctx)
			}()
		default:
		}
	}
	return request, func() {
		cancel()
		running <- struct{}{}
	}
}
