// Package stacks is the control loop that cleans up after the deploys and the removal of stacks. It
// deletes old deploys, and the networks, secrets and configs of a stack that neither a kept deploy
// nor a service needs. When the services of a removed stack are gone, it deletes the rest of the
// stack.
//
// Start with decide. The API (internal/manager/requests/stackops) writes everything else of stacks.
// The loop deletes volumes only if the user who removed the stack has asked for it.
package stacks
