# Turns `tofu providers schema -json` into one line for each attribute with its type, and one more
# if a configuration may leave it out.
def type_items($path):
    if type == "string" then "\($path): \(.)"
    elif .[0] == "object" then .[1] | to_entries[] | .key as $name | .value | type_items("\($path).\($name)")
    else "\($path): \(.[0])", (.[1] | type_items("\($path)[]"))
    end;

def items($path):
    ((.attributes // {}) | to_entries[] | "\($path).\(.key)" as $name | .value
        | (.type // .nested_type.nesting_mode | type_items($name)),
          (select(.optional) | "\($name) optional"),
          (.nested_type // empty | items($name))),
    ((.block_types // {}) | to_entries[] | "\($path).\(.key)" as $name | .value.block | items($name));

.provider_schemas[]
| (.provider.block | items("provider")),
  (.resource_schemas | to_entries[] | .key as $name | .value.block | items("resource \($name)")),
  (.data_source_schemas | to_entries[] | .key as $name | .value.block | items("data \($name)"))
