package supervisor

import (
	"context"
	"errors"
	"slices"
	"syscall"

	"github.com/cuemby/warren/internal/agent/workload"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// writeSecrets writes the files of the task's secrets and configs for a new attempt.
func (t *task) writeSecrets(c *container, a *warrenv1.Assignment) (workload.Secrets, error) {
	return t.writeSecretsOf(0, c, a)
}

// writeSecretsOf writes all files, and returns those of one step of pre_start, or for the number 0, those
// of the program.
func (t *task) writeSecretsOf(step uint32, c *container, a *warrenv1.Assignment) (workload.Secrets, error) {
	if len(a.GetSpec().GetContainer().GetSecrets()) == 0 {
		return workload.Secrets{}, nil
	}
	t.secretsMu.Lock()
	defer t.secretsMu.Unlock()
	all, err := t.Secrets.Write(t.wanted, a, func(progress string) { t.reportProgress(c, progress) })
	all.Files = specs.OfStep(all.Files, step, func(f workload.SecretFile) (uint32, string) { return f.Step, f.Target })
	return all, err
}

// rewriteSecrets gives a running program the new versions of the secrets and configs whose changes
// the task follows.
func (t *task) rewriteSecrets(a *warrenv1.Assignment) {
	t.secretsMu.Lock()
	defer t.secretsMu.Unlock()
	if err := t.Secrets.Rewrite(a); err != nil {
		t.log().Error("cannot give the program the new version of a secret or config", "error", err)
	}
	t.sendSecretSignals()
}

// sendSecretSignals sends the program the signals for changed secrets and configs. If the program
// does not run yet, the signals stay recorded, and resumeSecretSignals sends them. The caller holds
// secretsMu.
func (t *task) sendSecretSignals() {
	_, progress := t.current()
	status := progress.Status
	if status.GetState() != warrenv1.TaskState_TASK_STATE_RUNNING || t.wanted.Err() != nil {
		return
	}
	signals, err := t.Secrets.Signals(t.id)
	if err == nil && len(signals) == 0 {
		return
	}
	for _, signal := range signals {
		err = errors.Join(err, t.Runtime.Signal(t.ctx, status.GetContainerId(), signal))
	}
	if err == nil {
		err = t.Secrets.ForgetSignals(t.id)
	}
	if err != nil && t.ctx.Err() == nil {
		t.log().Error("cannot send the program the signal for a changed secret or config", "error", err)
	}
}

// resumeSecretSignals sends the program the signals for secrets and configs that have changed while
// the program was being started, or just before an earlier agent process ended.
func (t *task) resumeSecretSignals(a *warrenv1.Assignment) {
	if !signalsChanges(a) {
		return
	}
	t.running.Go(func() {
		t.secretsMu.Lock()
		defer t.secretsMu.Unlock()
		t.sendSecretSignals()
	})
}

// forgetSecretSignals is called just before the program starts: it will read the current values, so
// it needs no signal for them.
func (t *task) forgetSecretSignals(a *warrenv1.Assignment) {
	if !signalsChanges(a) {
		return
	}
	t.secretsMu.Lock()
	defer t.secretsMu.Unlock()
	if err := t.Secrets.ForgetSignals(t.id); err != nil {
		t.log().Error("cannot delete the record of signals for changed secrets or configs", "error", err)
	}
}

// signalsChanges reports whether the program receives a signal when a secret or config changes.
func signalsChanges(a *warrenv1.Assignment) bool {
	return slices.ContainsFunc(a.GetSpec().GetContainer().GetSecrets(), func(u *warrenv1.SecretUse) bool { return u.GetSignal() != "" })
}

// noSecrets is used if Options.Secrets is nil. It refuses tasks with secrets or configs.
type noSecrets struct{}

func (noSecrets) Apply(*warrenv1.Assignments) {}

func (noSecrets) Write(context.Context, *warrenv1.Assignment, func(string)) (workload.Secrets, error) {
	return workload.Secrets{}, errors.New("this agent cannot provide secrets and configs")
}

func (noSecrets) Rewrite(*warrenv1.Assignment) error       { return nil }
func (noSecrets) Signals(string) ([]syscall.Signal, error) { return nil, nil }
func (noSecrets) ForgetSignals(string) error               { return nil }
func (noSecrets) Remove(string) error                      { return nil }
