package reason

import (
	"fmt"

	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// The values of HookReason.list.
const (
	PreStart  = "pre_start"
	PostStart = "post_start"
	PreStop   = "pre_stop"
)

// HookName returns how texts name a step or a command, such as "post_start hook 1".
func HookName(list string, number uint32) string {
	if list == PreStart {
		return fmt.Sprintf("%s step %d", list, number)
	}
	return fmt.Sprintf("%s hook %d", list, number)
}

// hook returns a text that explains how a step or a command has failed.
func hook(r *warrenv1.Reason) string {
	h := r.GetHook()
	text := HookName(h.GetList(), h.GetNumber()) + " failed"
	if h.GetElsewhere() {
		text += " in another task"
	}
	switch {
	case h.GetTimeout() != nil:
		return text + ": it did not end within " + times.FormatDuration(h.GetTimeout().AsDuration())
	case r.GetText() != "":
		return text + because(r.GetText())
	}
	return fmt.Sprintf("%s with exit code %d", text, h.GetCode())
}
