# The provider reads the stack's template with each plan, so this check needs no further right.
# The order of versions is that of `is_older` in Regrow: by release, and then by the commit's time.
# A plain version is the release itself, which comes first.
locals {
  versions = {
    written   = local.written.version
    installed = try(regex("\"${local.written.version_variable}\":\\s*\"([^\"]*)\"", aws_cloudformation_stack.regrow.template_body)[0], "")
  }
  releases = {
    for name, version in local.versions :
    name => try(join(".", formatlist("%09d", split(".", regex("^\\d+(?:\\.\\d+)*", version)))), "")
  }
  times = {
    for name, version in local.versions :
    name => can(regex("^[\\d.]+$", version)) ? "0" : try(regex("\\+(\\d{14})", version)[0], null)
  }
  is_downgrade = (
    local.releases.written == local.releases.installed
    ? try(local.times.written < local.times.installed, false)
    : sort(values(local.releases))[0] == local.releases.written
  )
}
