// Package simulation tests the manager's whole control plane against a cluster with faults. It runs
// the real FSM, control loops and dispatcher with simulated agents. These agents start, crash,
// become unhealthy, disconnect and reconnect, while services and nodes are changed at random and
// the leader changes. Everything runs in one process in virtual time, so that minutes of the
// cluster take only a moment.
//
// A world is one simulated cluster with its faults and changes. Start with
// TestSmallWorldsOfNodesConvergeAfterFaults, which runs thousands of worlds with a few nodes each,
// and TestSimulatedClusterConvergesAfterFaults, whose worlds have dozens or hundreds of nodes.
// After every commit, the tests check the rules in invariants_test.go: the guarantees that a
// control plane can keep, and the invariants of the task model (docs/design/task-model.md). When
// the faults stop, the cluster must reach the state that its services specify, and report this.
// Then it must write nothing more, and keep nothing of removed services.
//
// By default, the worlds are few and small. "make test-all RUN=^simulation" runs more and larger
// ones. To run even more worlds:
//
//	go test ./internal/manager/simulation -run SmallWorlds -worlds 100000 -timeout 2h
//
// The faults and changes in a world are a list of happenings. Each happening has its own source of
// random numbers (happenings_test.go). If a rule is broken, the test removes as many happenings as
// possible (shrink_test.go). Then it prints the remaining happenings, the rule, the state of the
// service, and the command that repeats the failure:
//
//	go test ./internal/manager/simulation -run SmallWorlds -worlds 1 -seed N -only=3,7,12
//
// A seed determines what happens, and when in virtual time. It does not determine the order in
// which goroutines run that are ready at the same instant, so a rare failure may need several runs.
//
// TestManagersAnswerConsistentlyDespiteFaults tests three managers with real raft, state and API.
// Their network loses and delays messages, in one direction or both. Managers are killed, disks
// become full and leadership is transferred. Meanwhile, users create, change, scale, remove and get
// services. Package test/history then searches for an order of all requests that explains all
// answers, as if a single manager had answered that never fails. Each seed runs many schedules of
// faults. To run more of them:
//
//	go test ./internal/manager/simulation -run DespiteFaults -seeds 100 -schedules 100 -timeout 1h
//
// The flag -reads leased shows what happens if a manager answers because it believes that it is the
// leader, without verifying this.
//
// TestSchedulesStartEachRunOnceDespiteFailingLeaders and the other tests in schedules_test.go run the
// control loop of schedules on leaders that fail at the moment when runs are due, and whose clocks are
// wrong.
//
// The package contains only tests.
package simulation
