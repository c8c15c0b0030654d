#include "coordinator/export/exports.h"

#include "coordinator/export/export_rotation.h"
#include "tests/support/catch.h"
#include "tests/support/temp_dir.h"

namespace diloco {
namespace {

using Names = std::vector<std::string>;

TEST_CASE("an export is due in each stretch of versions, and at the end") {
  CHECK_FALSE(IsExportDue(10, std::nullopt, 0, true));
  CHECK_FALSE(IsExportDue(10, std::nullopt, 9, false));
  CHECK(IsExportDue(10, std::nullopt, 10, false));
  CHECK_FALSE(IsExportDue(10, 10, 19, false));
  // Versions that came while another was written are passed over.
  CHECK(IsExportDue(10, 12, 43, false));
  CHECK(IsExportDue(10, 40, 43, true));
  CHECK_FALSE(IsExportDue(10, 43, 43, true));
  // A rollback gave up what was exported.
  CHECK(IsExportDue(10, 43, 12, false));
}

TEST_CASE("names of exports tell run and version, and no other name does") {
  CHECK(ExportName("kjv", 50) == "kjv-v000050");
  CHECK(VersionOfExport("kjv", "kjv-v000050") == 50u);
  CHECK(VersionOfExport("kjv", "kjv-v1234567") == 1234567u);
  for (const char* name : {"kjv-v50", "kjv-v000050.bak", "kjv-v", "latest",
                           "kjv-2-v000050", "kjv-v-00050", "kjv-v 00050"}) {
    INFO(name);
    CHECK_FALSE(VersionOfExport("kjv", name).has_value());
  }
}

TEST_CASE("only the lineage that wrote an export deletes it") {
  const TempDir temp;
  FileSystem* const fs = FileSystem::Posix();
  const std::string dir = temp.File("export");
  const auto add = [&](const std::string& lineage, uint64_t version) {
    const std::string written = temp.File("written");
    REQUIRE(fs->CreateDirs(written).ok());
    REQUIRE(WriteFileAtomic(fs, JoinPath(written, "by"), lineage).ok());
    REQUIRE(RotateExports(fs, {dir, "kjv", lineage, 2}, written, version).ok());
    Names names = fs->List(dir).value();
    std::erase_if(names,
                  [](const auto& name) { return !name.starts_with("kjv"); });
    return names;
  };
  // An earlier release has written these, and the run was then restored.
  for (const char* name :
       {"kjv-v000010", "kjv-v000020", "kjv-v000090", "other-v000010"})
    REQUIRE(fs->CreateDirs(JoinPath(dir, name)).ok());
  CHECK(add("a", 30) == Names{"kjv-v000020", "kjv-v000030", "kjv-v000090"});
  CHECK(add("a", 40) == Names{"kjv-v000030", "kjv-v000040", "kjv-v000090"});
  add("b", 20);
  add("b", 30);
  add("b", 50);
  CHECK(add("b", 60) == Names{"kjv-v000030.earlier-1", "kjv-v000040",
                              "kjv-v000050", "kjv-v000060", "kjv-v000090"});
  CHECK(ReadFile(fs, JoinPath(dir, "kjv-v000030.earlier-1/by")).value() == "a");
  CHECK(ReadFile(fs, JoinPath(dir, "latest/by")).value() == "b");
  CHECK(fs->Exists(JoinPath(dir, "other-v000010")));
}

}  // namespace
}  // namespace diloco
