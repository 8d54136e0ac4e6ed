package rollout

import warrenv1 "github.com/cuemby/warren/proto/warren/v1"

// requestFailure returns why the web requests make the rollout fail, or nil.
func (v *survey) requestFailure() *warrenv1.Reason {
	return nil
}
