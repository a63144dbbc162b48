# Reduces Syft's CycloneDX document to the crates in the release, adds their licences, and makes it reproducible.
# $crates is the output of list-crates.

def id: "\(.name)@\(.version)";

($crates | rtrimstr("\n") | split("\n") | map(split("\t") | { key: "\(.[0])@\(.[1])", value: .[3] }) | from_entries) as $licences
| [.components[] | select($licences[id])] as $kept
| if ($kept | length) != ($licences | length) then error("Syft has not found each crate") else . end
| ($kept | map({ key: ."bom-ref", value: .purl }) | from_entries) as $references
| del(.serialNumber)
| .metadata.timestamp = ($time | todate)
| .metadata.component = {
    type: "application", "bom-ref": "tribune", name: "tribune", $version,
    licenses: [{ expression: "Apache-2.0" }], properties: [{ name: "commit", value: $commit }]
  }
| .components = ($kept | map(del(.properties) + { "bom-ref": .purl, licenses: [{ expression: $licences[id] }] }) | sort_by(.purl))
| .dependencies = (
    [.dependencies[] | { ref: $references[.ref], dependsOn: [$references[.dependsOn[]] | values] | sort } | select(.ref)]
    + [{ ref: "tribune", dependsOn: [.components[].purl] }]
    | sort_by(.ref)
  )
