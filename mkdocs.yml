# Settings of the documentation site. `make docs` writes them to build/docs, with all pages of a folder for `folder/*`.
site_name: weave-net
docs_dir: pages
site_dir: html
# The pages can be read from a folder. Only the search needs a web server.
use_directory_urls: false

nav:
  - Overview: index.md
  - Install:
      - Try it on kind: kind.md
      - install.md
      - installers.md
      - sites.md
      - The chart: chart.md
      - plain-host.md
      - migration.md
      - calico.md
      - k3s.md
      - from-weave-net.md
      - upgrade.md
  - Operate:
      - production.md
      - operations.md
      - address-range.md
      - firewalls.md
      - network-policy.md
      - write-policies.md
      - egress.md
      - encryption.md
      - multicast.md
      - containers.md
      - names.md
      - fast-path.md
      - observe.md
  - Repair:
      - troubleshooting.md
      - kubectl.md
      - why.md
      - recovery.md
  - Reference:
      - security.md
      - report-a-vulnerability.md
      - limits.md
      - host.md
      - performance.md
      - api.md
      - examples.md
      - reference/command.md
      - reference/options.md
      - reference/metrics.md
      - reference/values.md
      - gRPC interfaces: [reference/interfaces.md, reference/interfaces/*]
      - glossary.md
      - changelog.md
  - Design:
      - design/overview.md
      - design/data-path.md
      - design/paths.md
      - design/policies.md
      - design/multicast.md
      - design/diagnosis.md
      - design/threats.md
      - design/host.md
      - design/containers.md
      - design/migration.md
      - design/mesh.md
      - design/addresses.md
      - formats.md
      - design/compatibility.md
      - Services: [services/*]
      - Decisions: [adr/README.md, adr/0*]
      - contributing.md
      - tests.md

theme:
  name: material
  # Fonts of the reader's machine: a page loads nothing from other sites.
  font: false
  features: [navigation.tabs, navigation.top, content.code.copy]
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      toggle: {icon: material/weather-night, name: Dark}
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      toggle: {icon: material/weather-sunny, name: Light}
plugins: [search]
markdown_extensions:
  - pymdownx.superfences
  - toc: {permalink: true}

# With --strict each of these ends the build.
validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn
