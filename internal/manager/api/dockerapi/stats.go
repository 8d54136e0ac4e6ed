package dockerapi

import (
	"context"
	"encoding/json"
	"net/http"
	"time"

	"github.com/moby/moby/api/types/container"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// streamStats sends what a container uses, each second or once.
func (h *Handler) streamStats(w http.ResponseWriter, r *http.Request) {
	res, err := h.containerTask(r.Context(), r.PathValue("id"))
	if err != nil {
		fail(w, err)
		return
	}
	task := res.GetEntry().GetTask()
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	stream, err := h.calls.system.WatchUsage(ctx, &warrenv1.WatchUsageRequest{Nodes: []string{task.GetNodeId()}, Service: task.GetServiceId()})
	if err != nil {
		fail(w, err)
		return
	}
	defer stream.Close()
	messages, err := accepted(stream)
	if err != nil {
		fail(w, err)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(http.StatusOK)
	_ = http.NewResponseController(w).Flush()
	encoder := json.NewEncoder(w)
	once := r.URL.Query().Has("stream") && !flag(r, "stream")
	sample := container.StatsResponse{ID: containerID(task.GetMeta().GetId()), Name: "/" + containerName(task), OSType: "linux"}
	for message, err := range messages {
		if err != nil || message.GetGone() {
			return
		}
		for _, used := range message.GetUsage().GetTasks() {
			if used.GetTaskId() != task.GetMeta().GetId() {
				continue
			}
			addSample(&sample, message.GetUsage(), used)
			if encoder.Encode(sample) != nil || once {
				return
			}
			_ = http.NewResponseController(w).Flush()
		}
	}
}

// addSample adds what a task has used since the last sample. Docker's clients compare the totals of two
// samples. Warren measures rates, so the totals begin with the first sample.
func addSample(to *container.StatsResponse, machine *warrenv1.NodeUsage, task *warrenv1.TaskUsage) {
	now := machine.GetAt().AsTime()
	since := time.Second
	if !to.Read.IsZero() {
		since = now.Sub(to.Read)
	}
	total := func(rate int64) uint64 { return uint64(float64(max(rate, 0)) * since.Seconds()) }
	to.PreRead, to.PreCPUStats, to.Read = to.Read, to.CPUStats, now
	to.CPUStats.CPUUsage.TotalUsage += total(task.GetNanoCpus())
	to.CPUStats.SystemUsage += total(machine.GetTotalNanoCpus())
	to.CPUStats.OnlineCPUs = uint32(machine.GetTotalNanoCpus() / 1e9)
	to.MemoryStats = container.MemoryStats{Usage: task.GetMemoryBytes(), Limit: task.GetLimitMemoryBytes()}
	if to.MemoryStats.Limit == 0 {
		to.MemoryStats.Limit = machine.GetTotalMemoryBytes()
	}
	if task.ReceivedPerSecond != nil {
		before := to.Networks["eth0"]
		to.Networks = map[string]container.NetworkStats{"eth0": {
			RxBytes: before.RxBytes + total(int64(task.GetReceivedPerSecond())), TxBytes: before.TxBytes + total(int64(task.GetSentPerSecond())),
		}}
	}
}
