package specs

import (
	"testing"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/manual"
)

func TestDocumentationFigures(t *testing.T) {
	retried := &warrenv1.ServiceSpec{Task: &warrenv1.TaskSpec{Restart: &warrenv1.RestartPolicy{MaxAttempts: new(uint32(1000))}}}
	manual.Says(t, "backup-files", "keeps the last {} (`--keep`)", defaultKeptBackups)
	within, daily, monthly := KeptStackBackups(nil)
	manual.Says(t, "backups", "all backups of {} days (`--keep-within`), {} daily ones (`--keep-daily`) and {} monthly",
		int(within.Hours()/24), daily, monthly)
	manual.Says(t, "backups", "After {} (`--max-pause`)", MaxPause(nil))
	manual.Says(t, "jobs", "the job fails after {} attempts. With a higher `--retries`, Warren tries up to {} times",
		JobStartAttempts(nil), JobStartAttempts(retried))
	manual.Says(t, "security", "the last {} secrets of a node", maxReceivedSecrets)
	manual.Says(t, "updates", "`--stop-grace-period` (default: {})", DefaultStopGrace)
}
