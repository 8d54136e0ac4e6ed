package dockerapi

import (
	"net/http"
)

// routes registers all requests.
func (h *Handler) routes() {
	for pattern, f := range map[string]answer{
		"GET /version":         h.versions,
		"GET /info":            h.info,
		"GET /swarm":           h.inspectSwarm,
		"GET /swarm/unlockkey": h.unlockKey,
		"GET /system/df":       h.diskUsage,
		"GET /plugins":         func(*http.Request) (any, error) { return []any{}, nil },

		"GET /services":              h.listServices,
		"GET /services/{id}":         h.inspectService,
		"POST /services/create":      h.createService,
		"POST /services/{id}/update": h.updateService,
		"DELETE /services/{id}":      h.deleteService,

		"GET /tasks":      h.listTasks,
		"GET /tasks/{id}": h.inspectTask,

		"GET /nodes":              h.listNodes,
		"GET /nodes/{id}":         h.inspectNode,
		"POST /nodes/{id}/update": h.updateNode,
		"DELETE /nodes/{id}":      h.deleteNode,

		"GET /networks":         h.listNetworks,
		"GET /networks/{id}":    h.inspectNetwork,
		"POST /networks/create": h.createNetwork,
		"DELETE /networks/{id}": h.deleteNetwork,

		"GET /secrets":              secretKind.list(h),
		"GET /secrets/{id}":         secretKind.inspect(h),
		"POST /secrets/create":      secretKind.create(h),
		"POST /secrets/{id}/update": secretKind.update(h),
		"DELETE /secrets/{id}":      secretKind.remove(h),
		"GET /configs":              configKind.list(h),
		"GET /configs/{id}":         configKind.inspect(h),
		"POST /configs/create":      configKind.create(h),
		"POST /configs/{id}/update": configKind.update(h),
		"DELETE /configs/{id}":      configKind.remove(h),

		"GET /volumes":           h.listVolumes,
		"GET /volumes/{name}":    h.inspectVolume,
		"POST /volumes/create":   h.createVolume,
		"DELETE /volumes/{name}": h.deleteVolume,

		"GET /images/json":            h.listImages,
		"GET /images/{name...}":       h.inspectImage,
		"GET /distribution/{name...}": h.resolveImage,

		"GET /containers/json":          h.listContainers,
		"GET /containers/{id}/json":     h.inspectContainer,
		"POST /containers/{id}/exec":    h.createExec,
		"POST /containers/{id}/resize":  h.resizeContainer,
		"GET /containers/{id}/top":      h.listProcesses,
		"POST /containers/{id}/kill":    h.signal(false),
		"POST /containers/{id}/stop":    h.signal(true),
		"POST /containers/{id}/restart": h.signal(true),
		"DELETE /containers/{id}":       h.removeContainer,
		"POST /exec/{id}/resize":        h.resizeExec,
		"GET /exec/{id}/json":           h.inspectExec,
	} {
		h.mux.HandleFunc(pattern, reply(f))
	}
	for pattern, f := range map[string]http.HandlerFunc{
		"GET /_ping":                   ping, // also HEAD
		"GET /events":                  h.streamEvents,
		"GET /services/{id}/logs":      h.serviceLogs,
		"GET /tasks/{id}/logs":         h.taskLogs,
		"GET /containers/{id}/logs":    h.containerLogs,
		"GET /containers/{id}/stats":   h.streamStats,
		"POST /containers/{id}/attach": h.attachContainer,
		"POST /containers/{id}/wait":   h.waitForContainer,
		"POST /exec/{id}/start":        h.startExec,
	} {
		h.mux.HandleFunc(pattern, f)
	}
	h.mux.HandleFunc("/", reply(func(r *http.Request) (any, error) { return nil, notProvided(r) }))
	for pattern, instead := range refused {
		h.mux.HandleFunc(pattern, func(w http.ResponseWriter, _ *http.Request) {
			fail(w, problem(http.StatusNotImplemented, "%s", instead))
		})
	}
}

// refuses reports whether a request is among the refused ones.
func (h *Handler) refuses(r *http.Request) bool {
	_, pattern := h.mux.Handler(r)
	return refused[pattern] != ""
}

// notProvided returns the error of a request that Warren does not know.
func notProvided(r *http.Request) error {
	return problem(http.StatusNotFound, "page not found: Warren does not provide %s %s of Docker's API", r.Method, r.URL.Path)
}

// refused contains the requests that Warren does not support, with the command to use.
var refused = map[string]string{
	"POST /swarm/init":        "Warren has its own clusters: create one with `warrenctl cluster create` or `warrenctl cluster init`",
	"POST /swarm/join":        "Warren has its own clusters: add a machine with `warrenctl machine add` or `warrenctl cluster join`",
	"POST /swarm/leave":       "remove a machine with `warrenctl machine rm` or `warrenctl cluster leave`",
	"POST /swarm/update":      "change the cluster with `warrenctl cluster update`",
	"POST /swarm/unlock":      "unlock a manager with `warrenctl cluster unlock`",
	"POST /containers/create": "Warren runs services, not single containers: use `warrenctl run` or `docker service create`",
	"POST /build":             "Warren does not build images: " + buildAndPush,
	"POST /session":           "Warren does not build images: " + buildAndPush,
	"POST /grpc":              "Warren does not build images: " + buildAndPush,
	"POST /commit":            "Warren does not create images from containers: " + buildAndPush,
	"GET /images/search":      "Warren does not search for images: use the registry's own page",
	"GET /images/get":         "Warren does not save images through Docker's API: your own Docker can pull a pushed image from MANAGER:7420/IMAGE",
	"POST /images/create":     "the nodes pull the images of their tasks themselves; send your own images with `warrenctl image push IMAGE`",
	"POST /images/load":       "Warren does not load images through Docker's API: send the file with `warrenctl image push --file FILE IMAGE`",
	"POST /images/{name...}":  "Warren does not tag or push images through Docker's API: " + buildAndPush,
}

const buildAndPush = "build the image with Docker or Podman on your own machine, and send it with `warrenctl image push IMAGE`"
