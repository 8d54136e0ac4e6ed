version: v2
# The dashboard's client. `npm ci` in internal/webui/page installs the plugin.
clean: true
plugins:
  - local: internal/webui/page/node_modules/.bin/protoc-gen-es
    out: internal/webui/page/src/gen
    opt: [target=ts, import_extension=ts]
    include_imports: true
inputs:
  - directory: proto
    # The services that src/api.ts calls. Only they and the types that they use are generated.
    types:
      - warren.v1.AddressService
      - warren.v1.AlertService
      - warren.v1.ClusterService
      - warren.v1.EventService
      - warren.v1.ExecService
      - warren.v1.ExplainService
      - warren.v1.HistoryService
      - warren.v1.ImageService
      - warren.v1.LogService
      - warren.v1.NetworkService
      - warren.v1.NodeService
      - warren.v1.OverviewService
      - warren.v1.RouteService
      - warren.v1.ScheduleService
      - warren.v1.SecretService
      - warren.v1.ServiceService
      - warren.v1.StackService
      - warren.v1.SystemService
      - warren.v1.TaskService
      - warren.v1.VolumeService
    # The managers check requests, so the page needs neither validation rules nor data formats.
    exclude_types: [buf.validate, warren.v1.added, warren.v1.value_added]
