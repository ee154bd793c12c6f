// Runs tasks in order on one background thread. It is meant for file I/O that must block neither an event
// loop nor the thread of a write-ahead log.
#pragma once

#include <condition_variable>
#include <deque>
#include <functional>
#include <mutex>
#include <thread>
#include <utility>

namespace outrider {

class TaskThread {
  public:
    TaskThread() : thread_([this] { run(); }) {}

    // Blocks until all queued tasks have run.
    ~TaskThread() {
        {
            const std::lock_guard lock(mutex_);
            stopping_ = true;
        }
        wake_.notify_one();
        thread_.join();
    }

    TaskThread(const TaskThread&) = delete;
    TaskThread& operator=(const TaskThread&) = delete;

    // Queues `task`. Any thread may call this. The queue has no limit, so the caller must bound its tasks.
    void submit(std::function<void()> task) {
        {
            const std::lock_guard lock(mutex_);
            tasks_.push_back(std::move(task));
        }
        wake_.notify_one();
    }

  private:
    void run() {
        std::unique_lock lock(mutex_);
        for (;;) {
            wake_.wait(lock, [this] { return stopping_ || !tasks_.empty(); });
            if (tasks_.empty()) return;
            const std::function<void()> task = std::move(tasks_.front());
            tasks_.pop_front();
            lock.unlock();
            task();
            lock.lock();
        }
    }

    std::mutex mutex_;
    std::condition_variable wake_;
    std::deque<std::function<void()>> tasks_;
    bool stopping_ = false;

    // The thread is declared last, because it starts at once and uses the other members.
    std::thread thread_;
};

}  // namespace outrider
