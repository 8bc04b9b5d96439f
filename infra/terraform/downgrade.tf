# The order of versions is that of `is_older` in Regrow: by release, and then by the commit's time.
data "aws_lambda_functions" "all" {}

data "aws_lambda_function" "installed" {
  count         = contains(data.aws_lambda_functions.all.function_names, local.written.version_function) ? 1 : 0
  function_name = local.written.version_function
}

locals {
  versions = {
    written   = local.written.version
    installed = try(data.aws_lambda_function.installed[0].environment[0].variables[local.written.version_variable], "")
  }
  releases = {
    for name, version in local.versions :
    name => try(join(".", formatlist("%09d", split(".", regex("^\\d+(?:\\.\\d+)*", version)))), "")
  }
  times = { for name, version in local.versions : name => try(regex("\\+(\\d{14})", version)[0], null) }
  is_downgrade = (
    local.releases.written == local.releases.installed
    ? try(local.times.written < local.times.installed, false)
    : sort(values(local.releases))[0] == local.releases.written
  )
}
