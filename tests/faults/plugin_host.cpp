// Calls a plugin in a thread that ends after the plugin is unloaded. Run by pool_exit_test.py.
//
//     plugin_host PLUGIN CONNINFO
#include <dlfcn.h>

#include <stdexcept>
#include <string>
#include <thread>
#include <vector>

namespace {

void use_plugin(const std::string& path, const std::string& conninfo) {
    void* const plugin = dlopen(path.c_str(), RTLD_NOW);
    if (plugin == nullptr) {
        throw std::runtime_error(dlerror());
    }
    reinterpret_cast<void (*)(const char*)>(dlsym(plugin, "query"))(conninfo.c_str());
    dlclose(plugin);
    if (dlopen(path.c_str(), RTLD_NOW | RTLD_NOLOAD) != nullptr) {
        throw std::runtime_error("the plugin is still loaded");
    }
}

}  // namespace

int main(int count, char** words) {
    const std::vector<std::string> arguments(words + 1, words + count);
    std::thread(use_plugin, arguments.at(0), arguments.at(1)).join();
}
