// Package admission decides whether the cluster can accept a new or changed service, and completes
// the service's spec with the values that Warren chooses.
//
// Start with Admit. The API uses it for the requests of users, and the schedules loop for the jobs
// that it starts. The package checks only what depends on the state: whether the networks, secrets
// and volumes of a spec exist, and whether its ports are free. Whether a spec makes sense at all is
// checked when a user writes it.
package admission
