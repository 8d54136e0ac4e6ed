package specs

// DashboardID is the id and the name of the dashboard where warren-ingress expects a service. No
// service has such an id.
const DashboardID = "dashboard"

// DashboardSecret is the secret with the dashboard's password at the identity provider.
const DashboardSecret = "dashboard-oidc"
