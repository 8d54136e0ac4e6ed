// Package deploys is the control loop that records which deploys of a stack have failed.
//
// Start with decide. A deploy lists the revisions of its services in StackDeploy.pending. The loop
// copies each failure of such a revision to the deploy, because later deploys reuse and delete
// revisions. When all results are known, it empties the list, so that later problems of a service do
// not count. The loop never changes services, and the stacks loop deletes old deploys.
package deploys
