package swarm

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/mount"
	docker "github.com/moby/moby/api/types/swarm"

	"github.com/cuemby/warren/internal/texts"
)

// stopSeconds is how long the script waits until the programs have ended. Docker reports a task as
// running for a day if its node is down.
const stopSeconds = 600

// copyVolumes writes the commands that stop the services with data, and copy the data of the volumes
// on the nodes. If a copy fails, users can run all commands again: a copy replaces the files of an
// earlier one, but Warren refuses this while tasks use the volume. Services that keep their data in
// folders or on file servers must stop too: in Warren, they use the same files.
func (s *Swarm) copyVolumes(w *script, stacks []string, path func(stack string) string) {
	nodes := map[string][]string{} // by volume: the ids of the nodes that have it
	owners := map[string]string{}  // by volume: the stack that has created it
	external := map[string]bool{}  // the volumes that must exist before a stack is deployed
	var stop, start, stopped []string
	for _, svc := range s.in(stacks) {
		for _, m := range svc.Spec.TaskTemplate.ContainerSpec.Mounts {
			if m.Type != "volume" || m.Source == "" || isRemote(m) {
				continue
			}
			s.findCopies(nodes, svc, m.Source)
			owner := ""
			if m.VolumeOptions != nil {
				owner = m.VolumeOptions.Labels[stackLabel]
			}
			if owner != "" {
				owners[m.Source] = owner
			}
			if owner != svc.Spec.Labels[stackLabel] && !strings.Contains(m.Source, "{{") {
				external[m.Source] = true
			}
		}
		if !slices.ContainsFunc(svc.Spec.TaskTemplate.ContainerSpec.Mounts, keepsData) {
			continue
		}
		// Docker's commands do not wait until the programs have ended, so the script waits itself.
		switch name, mode := texts.ShellWord(svc.Spec.Name), svc.Spec.Mode; {
		case mode.Replicated != nil:
			stopped = append(stopped, name)
			stop = append(stop, "docker service scale --detach "+name+"=0")
			if n := mode.Replicated.Replicas; n != nil && *n > 0 {
				start = append(start, fmt.Sprintf("docker service scale %s=%d", name, *n))
			}
		case mode.Global != nil:
			stopped = append(stopped, name)
			stop = append(stop, "docker service update --detach --constraint-add "+noNode+" "+name)
			start = append(start, "docker service update --constraint-rm "+noNode+" "+name)
		}
	}
	w.section("Volumes of other stacks, or of no stack.")
	for _, volume := range slices.Sorted(maps.Keys(external)) {
		w.create("volume", texts.ShellWord(volume), "warrenctl volume create "+ownerFlag(owners[volume])+texts.ShellWord(volume))
	}
	if len(stopped)+len(nodes) > 0 {
		s.checkBeforeStop(w, stacks, nodes, path)
	}
	w.section("Data of volumes. The services are stopped first, so that their files do not change.")
	if len(start) > 0 {
		w.comment("If you must return to the Swarm, start them again:")
	}
	for _, command := range start {
		w.comment("  " + command)
	}
	for _, command := range stop {
		w.command(command)
	}
	if len(stopped) > 0 {
		services := strings.Join(stopped, " ")
		w.command("left=" + strconv.Itoa(stopSeconds))
		// If Docker does not answer, for example without a leader, the programs may still run.
		// Docker reports a task as starting until its first health check has succeeded.
		w.command("while tasks=$(docker service ps --format '{{.CurrentState}}' " + services + ") || exit 1; echo \"$tasks\" | grep -qE '^(Starting|Running)'; do")
		w.command("  if [ $left -le 0 ]; then")
		w.command("    echo 'Some tasks still run. To find their nodes, run docker service ps. If a node is down, start it, or remove it from the Swarm. Then run the script again.' >&2")
		w.command("    exit 1")
		w.command("  fi")
		w.command("  left=$((left-1)); sleep 1")
		w.command("done")
	}
	for _, volume := range slices.Sorted(maps.Keys(nodes)) {
		if owner := owners[volume]; owner != "" && !external[volume] {
			w.create("volume", texts.ShellWord(volume), "warrenctl volume create "+ownerFlag(owner)+texts.ShellWord(volume))
		}
		read := "docker run --rm -v " + texts.ShellWord(volume+":/data:ro") + " busybox tar c -C /data ."
		restore := " | warrenctl volume restore --replace "
		if len(nodes[volume]) == 0 {
			w.command("ssh -n NODE " + texts.ShellWord(read) + restore + "--node NODE " + texts.ShellWord(volume) + " -")
		}
		if len(nodes[volume]) > 1 {
			w.comment("Each of these nodes has its own files in " + volume + ".")
			restore += "--add-copy "
		}
		for _, id := range nodes[volume] {
			w.command(s.on(id, read) + restore + "--node " + texts.ShellWord(s.hostname(id)) + " " + texts.ShellWord(volume) + " -")
		}
	}
}

// noNode is a constraint that no node meets. It stops a global service.
const noNode = "node.hostname==none"

// checkBeforeStop writes commands that fail if a later command would fail, while the services still
// run: if Warren would refuse a stack, does not have a node, or if a node does not accept SSH or
// cannot pull the image with which the script reads the volumes.
func (s *Swarm) checkBeforeStop(w *script, stacks []string, volumes map[string][]string, path func(stack string) string) {
	w.section("Checks, while the services still run.")
	for _, stack := range stacks {
		w.command("warrenctl stack deploy --dry-run -c " + texts.ShellWord(path(stack)) + " " + texts.ShellWord(deployName(stack)))
	}
	var nodes []string
	for _, ids := range volumes {
		nodes = append(nodes, ids...)
	}
	slices.SortFunc(nodes, func(a, b string) int { return strings.Compare(s.hostname(a), s.hostname(b)) })
	for _, id := range slices.Compact(nodes) {
		w.command("warrenctl node inspect " + texts.ShellWord(s.hostname(id)) + " > /dev/null")
		w.command(s.on(id, "docker run --rm busybox true"))
	}
	for _, volume := range slices.Sorted(maps.Keys(volumes)) {
		if len(volumes[volume]) == 0 {
			// On a node without the volume, `docker run` would create an empty one, and the stack would
			// start without its data.
			w.comment("No task uses " + volume + " now. In the commands with its name, replace NODE by the node that has it: see `docker volume ls`.")
			w.command("ssh -n NODE " + texts.ShellWord("docker volume inspect "+texts.ShellWord(volume)) + " > /dev/null")
		}
	}
}

// keepsData reports whether the program can write files that outlive its container.
func keepsData(m mount.Mount) bool {
	return !m.ReadOnly && m.Source != "" && (m.Type == "volume" || m.Type == "bind" && !strings.HasSuffix(m.Source, "/docker.sock"))
}

// isRemote reports whether the volume leads to the same files in Warren, for example on an NFS server.
// The data of a volume with another driver must be copied, because Warren does not have the driver.
func isRemote(m mount.Mount) bool {
	o := m.VolumeOptions
	return o != nil && o.DriverConfig != nil && o.DriverConfig.Options["device"] != "" && (o.DriverConfig.Name == "" || o.DriverConfig.Name == "local")
}

// placeholder matches a part of a volume's name that differs between the tasks of a service.
var placeholder = regexp.MustCompile(`{{.*?}}`)

// findCopies adds the ids of the nodes that run tasks of a service with a volume, sorted by hostname.
// If the name of the volume has placeholders, each task has a volume of its own.
func (s *Swarm) findCopies(nodes map[string][]string, svc docker.Service, volume string) {
	if _, known := nodes[volume]; !known && !strings.Contains(volume, "{{") {
		nodes[volume] = nil // a volume that no task uses now
	}
	for _, t := range s.tasksWithData(svc) {
		name := placeholder.ReplaceAllStringFunc(volume, func(part string) string {
			switch strings.Trim(part, "{} ") {
			case ".Task.Slot":
				return strconv.Itoa(t.Slot)
			case ".Service.Name":
				return svc.Spec.Name
			}
			return part
		})
		if strings.Contains(name, "{{") || slices.Contains(nodes[name], t.NodeID) { // Warren knows only these two
			continue
		}
		nodes[name] = append(nodes[name], t.NodeID)
		slices.SortFunc(nodes[name], func(a, b string) int { return strings.Compare(s.hostname(a), s.hostname(b)) })
	}
}

// tasksWithData returns the tasks whose nodes have the data of a service. After an earlier run of the
// script, these are the last tasks of a global service. A replicated service has no tasks then.
func (s *Swarm) tasksWithData(svc docker.Service) []task {
	var running, ended []task
	for _, t := range s.tasks {
		switch {
		case t.ServiceID != svc.ID || t.NodeID == "":
		case t.DesiredState == "running":
			running = append(running, t)
		default:
			ended = append(ended, t)
		}
	}
	if len(running) == 0 && svc.Spec.Mode.Global != nil {
		return ended
	}
	return running
}
