// Package dockersocket gives containers a unix socket with Docker's API, which the managers answer.
//
// Start with Open and Sockets.Listen. Each container has a socket of its own, so that the managers know which
// task calls them: a task has at most the rights of the user who deployed it. A container keeps its
// socket while the agent restarts, because systemd holds it (package fdstore). If the agent was stopped, the
// next one replaces the socket in the running container: see replace.
package dockersocket
