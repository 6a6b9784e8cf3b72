package address

// maxUnixPath is that of Linux, since a member list can contain socket paths.
const maxUnixPath = 107
